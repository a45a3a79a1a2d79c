package agent

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

const (
	// connectTimeout bounds dialing a manager, with the handshake of one that is crowded.
	connectTimeout = 10 * time.Second
	// firstFrameTimeout bounds the wait for the first frame. The manager may have to catch up with the leader first.
	firstFrameTimeout = 10 * time.Second
	// minReconnectDelay and maxReconnectDelay bound the random delay between sessions.
	minReconnectDelay = 100 * time.Millisecond
	maxReconnectDelay = time.Second
	// After maxQuickRefusals in a row, the node has most likely been removed, and tries only every refusedDelay.
	maxQuickRefusals = 20
	refusedDelay     = 30 * time.Second
	// maxSilentPeriods is the number of heartbeat periods without a frame after which a session is abandoned.
	maxSilentPeriods = 3
	// minFailureLimit is the number of consecutive failed heartbeats after which the agent switches managers. A
	// manager rejects heartbeats while it cannot reach the leader. The limit doubles with each switch, up to
	// maxFailureLimit, until a heartbeat succeeds.
	minFailureLimit = 2
	maxFailureLimit = 16
)

// ErrRefused marks an error of [Membership.Connect] by which a manager has turned this node away.
var ErrRefused = errors.New("refused")

var (
	errManagerSilent      = errors.New("the manager was silent for three heartbeat periods")
	errConnectionLost     = errors.New("the connection to the manager was lost")
	errHeartbeatsRejected = errors.New("the manager does not accept heartbeats")
)

// runSessions maintains a session with a manager, reconnecting until ctx is done.
func (a *Agent) runSessions(ctx context.Context) error {
	a.failureLimit.Store(minFailureLimit)
	refusals := 0
	for {
		err := a.runSession(ctx)
		if ctx.Err() != nil {
			return nil
		}

		delay := minReconnectDelay + rand.N(maxReconnectDelay-minReconnectDelay)
		if errors.Is(err, ErrRefused) {
			refusals++
		} else {
			refusals = 0
		}
		if refusals > maxQuickRefusals {
			delay += refusedDelay
		}

		a.log.Info("no session with a manager", "reason", err, "again", delay.Round(time.Millisecond))
		if wait.Sleep(ctx, delay) != nil {
			return nil
		}
	}
}

// runSession connects to a manager and applies its frames. It returns the error that ended the session.
func (a *Agent) runSession(ctx context.Context) error {
	dialCtx, cancelDial := context.WithTimeout(ctx, connectTimeout)
	s, err := a.cfg.Membership.Connect(dialCtx)
	cancelDial()
	if err != nil {
		return fmt.Errorf("connecting to a manager: %w", err)
	}

	if s.Close != nil {
		defer s.Close()
	}

	ctx, endSession := context.WithCancelCause(ctx)
	var senders sync.WaitGroup // awaited on return, so that statuses stay in order across sessions
	defer senders.Wait()
	defer endSession(nil)

	if s.Done != nil {
		go func() {
			select {
			case <-s.Done:
				endSession(errConnectionLost)
			case <-ctx.Done():
			}
		}()
	}

	watchdog := time.AfterFunc(firstFrameTimeout, func() { endSession(errManagerSilent) })
	defer watchdog.Stop()

	a.mu.Lock()
	seen := a.watermark
	firstSession := !a.synced
	a.mu.Unlock()

	node := a.cfg.Host.Describe(ctx)
	a.files.setNode(a.cfg.NodeID, node)
	facts := a.Facts()
	facts.Description = node

	resp, err := protocol.Open(ctx, s.RoundTripper, protocol.PathSession, protocol.SessionRequest{
		Epoch:       seen.Epoch,
		Version:     seen.Version,
		Begins:      firstSession,
		Description: node,
		Addr:        facts.Addr,
		Level:       facts.Level,
		DiskFull:    facts.DiskFull,
		Encryption:  facts.Encryption,
		Addrs:       facts.Addrs,
		Boot:        facts.Boot,
		Uplink:      facts.Uplink,

		UnsupportedLimits: facts.UnsupportedLimits,
	})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err) // the cause says more than the I/O error that follows it
	}
	defer resp.Body.Close()

	body := &progressReader{Reader: resp.Body, onProgress: func() { watchdog.Reset(firstFrameTimeout) }}
	frames := bufio.NewReaderSize(body, 32<<10)
	period := time.Duration(0)
	periodChanges := make(chan time.Duration, 1)
	for first := true; ; first = false {
		f, err := protocol.ReadFrame(frames)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if first != f.Complete { // the first frame must be complete, and no other
			return errors.New("the manager sent a complete frame out of order")
		}

		if f.HeartbeatPeriod > 0 && f.HeartbeatPeriod != period {
			period = f.HeartbeatPeriod
			// Replace any period that sendHeartbeats has not received yet.
			select {
			case <-periodChanges:
			default:
			}

			periodChanges <- period
		}

		if period <= 0 {
			period = protocol.DefaultHeartbeatPeriod
		}

		watchdog.Stop() // time spent applying a frame does not count as silence
		if err := a.applyFrame(ctx, f); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}

		body.unreported = 0
		watchdog.Reset(maxSilentPeriods*period + f.Pause)
		if first {
			a.log.Info("opened a session with a manager", "version", f.Version, "tasks", len(f.Tasks))
			senders.Go(func() { a.outbox.sendLoop(ctx, s.RoundTripper, a.cfg.NodeID, a.log) })
			senders.Go(func() { a.reportUsage(ctx, s.RoundTripper) })
			senders.Go(func() { a.keeper.sendReports(ctx, s.RoundTripper, a.cfg.NodeID) })
			firstPeriod := period // later frames write period
			senders.Go(func() { a.sendHeartbeats(ctx, s.RoundTripper, firstPeriod, periodChanges, endSession) })
			senders.Go(func() { a.reportFacts(ctx, s.RoundTripper, facts) })
		}
	}
}

// heartbeatInterval returns the time between heartbeats. It is 10% shorter than the period, so that three missed
// heartbeats and the time to detect them fit within three periods.
func heartbeatInterval(period time.Duration) time.Duration { return period * 9 / 10 }

// sendHeartbeats reports that the node is alive, and which network version it has applied, until ctx is done. After
// too many consecutive failures it calls endSession.
func (a *Agent) sendHeartbeats(
	ctx context.Context,
	rt http.RoundTripper,
	period time.Duration,
	periodChanges <-chan time.Duration,
	endSession context.CancelCauseFunc,
) {
	sender := protocol.HeartbeatSender{Manager: rt}
	defer sender.Close()

	failures := 0
	timer := time.NewTimer(rand.N(period)) // jitter keeps nodes from sending in lockstep
	defer timer.Stop()

	var trafficNews <-chan struct{}
	if a.cfg.Edge != nil {
		trafficNews = a.cfg.Edge.TrafficNews()
	}

	for {
		hasNews := true
		select {
		case <-timer.C:
			hasNews = false
		case <-a.applier.kernelUpdated:
		case <-trafficNews:
		case <-a.use.news:
		case period = <-periodChanges:
			timer.Reset(rand.N(period))
			continue
		case <-ctx.Done():
			return
		}

		timer.Reset(heartbeatInterval(period))
		st, _ := a.applier.watchStatus()
		use := a.describeUse(ctx)
		sent := time.Now()
		beatCtx, cancel := context.WithTimeout(ctx, minFailureLimit*period) // a slow manager is no reason to leave
		resp, err := sender.Send(beatCtx, protocol.HeartbeatRequest{
			Applied:   st.applied,
			BusyTasks: st.busyTasks,
			Use:       use,
			Changed:   hasNews || use.IsAwaited(),
			Clock:     sent,
		})
		cancel()

		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			failures = 0
			a.trustLeader(period)
			a.failureLimit.Store(minFailureLimit)
			a.checkClockSkew(sent, time.Now(), resp.Clock)
			a.cfg.Membership.OnRole(resp.Role)
			a.meter.setServices(resp.Measure)
			a.use.setServices(resp.Sleepers)
			if resp.Certificate != nil {
				a.cfg.Membership.OnCertificate(*resp.Certificate)
			}
		default:
			failures += max(1, int(time.Since(sent)/period)) // one for each period without a response
			if failures >= int(a.failureLimit.Load()) {
				a.failureLimit.Store(min(2*a.failureLimit.Load(), maxFailureLimit))
				endSession(fmt.Errorf("%w: %w", errHeartbeatsRejected, err))
				return
			}
		}
	}
}

// applyFrame updates the node's network, files and tasks from a frame. It rejects frames older than the watermark.
func (a *Agent) applyFrame(ctx context.Context, f *protocol.Frame) error {
	a.mu.Lock()
	seen := a.watermark
	a.mu.Unlock()

	switch {
	case f.Epoch < seen.Epoch:
		return fmt.Errorf("the manager is at epoch %s of the swarm, the node has seen epoch %s",
			cluster.FormatEpoch(f.Epoch), cluster.FormatEpoch(seen.Epoch))
	case f.Epoch == seen.Epoch && f.Version < seen.Version:
		return fmt.Errorf("the manager is at version %d of the swarm, the node has seen version %d",
			f.Version, seen.Version)
	case f.Epoch > seen.Epoch && !f.Complete:
		return errors.New("the swarm's epoch changed within a session")
	}

	a.clock.observe(f.Now)

	var existing map[string]string
	if f.Complete {
		var err error
		existing, err = a.listTaskContainers(ctx)
		if err != nil {
			return err
		}
	}

	if f.Managers != nil {
		a.cfg.Membership.OnManagers(f.Managers)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if f.Mesh != nil {
		ingress, err := f.Mesh.Resolve(a.ingress)
		if err != nil {
			return err
		}

		a.ingress = ingress
		if ingress != nil {
			a.cfg.Membership.OnNodes(ingress)
		}
	}

	overlays, err := f.ResolveOverlays(a.overlays)
	if err != nil {
		return err
	}

	edge, err := f.ResolveEdge(a.edge)
	if err != nil {
		return err
	}

	if f.PortLists != nil || f.Complete {
		a.portLists = cmp.Or(f.PortLists, &protocol.PortLists{}).Lists
	}

	edgeChanged := edge != a.edge
	a.edge = edge
	a.overlays = overlays
	a.watermark = watermark{Epoch: f.Epoch, Version: f.Version}
	a.synced = true

	// A complete frame reapplies the network even if nothing changed, to repair any drift.
	networkChanged := f.Complete || f.Mesh != nil || f.PortLists != nil || edgeChanged || f.ChangesOverlays()
	newEpoch := f.Epoch != seen.Epoch
	a.applier.setDesired(network.Desired{
		Version:   f.Version,
		Self:      a.cfg.NodeID,
		Ingress:   a.ingress,
		Overlays:  overlays,
		Edge:      a.edge,
		PortLists: a.portLists,
	}, networkChanged, newEpoch)

	a.files.add(f)
	a.assignVolumes(f)
	a.keeper.assign(f)
	a.assignTasks(f, existing)
	a.files.remove(f.DroppedFiles)
	return nil
}

// listTaskContainers returns the IDs of all task containers on the node, by task ID.
func (a *Agent) listTaskContainers(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	list, err := a.cfg.Engine.List(ctx, engine.ListOptions{
		All:     true,
		Filters: map[string][]string{"label": {labelTaskID}},
	})
	if err != nil {
		return nil, fmt.Errorf("listing the containers of tasks: %w", err)
	}

	out := make(map[string]string, len(list))
	for _, c := range list {
		if id := c.Labels[labelTaskID]; id != "" {
			out[id] = c.ID
		}
	}

	return out, nil
}

// progressBytes is how much of one frame earns its manager more time.
const progressBytes = 1 << 20

// progressReader tells a large frame on a slow link from silence.
type progressReader struct {
	io.Reader
	onProgress func()
	unreported int // bytes
}

func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.unreported += n
	if r.unreported >= progressBytes {
		r.unreported = 0
		r.onProgress()
	}
	return n, err
}
