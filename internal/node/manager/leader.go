package manager

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// leaderPollInterval is how often a pending request checks whether the leader has changed.
	leaderPollInterval = 50 * time.Millisecond
	// leaderGracePeriod is how long a request keeps waiting after a leader change. A leader that hands over still
	// finishes the requests in flight.
	leaderGracePeriod = 100 * time.Millisecond
	// handOverTimeout bounds the leadership transfer at shutdown.
	handOverTimeout = 2 * time.Second
)

// errLeaderChanged is the cause with which requests to a former leader are canceled.
var errLeaderChanged = errors.New("the leader changed")

// leaderTransport sends each request to the current leader and cancels it if the leader changes. The connection to a
// dead leader can look healthy for seconds.
type leaderTransport struct{ manager *Manager }

func (t leaderTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	id, l, err := t.manager.dialLeader(r.Context())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	stop := t.manager.cancelOnLeaderChange(ctx, id, cancel)
	resp, err := l.RoundTrip(r.WithContext(ctx))
	stop()
	if err != nil {
		deposed := context.Cause(ctx) == errLeaderChanged
		cancel(nil)
		if deposed {
			return nil, errNoResponse
		}

		return nil, wrapNoResponse(err)
	}

	if resp.StatusCode == http.StatusSwitchingProtocols {
		context.AfterFunc(r.Context(), func() { cancel(nil) }) // no wrapper: the body must stay writable
		return resp, nil
	}

	resp.Body = &leaderResponseBody{resp.Body, cancel}
	return resp, nil
}

// errNoResponse means that a request may have reached the leader, but no response arrived.
var errNoResponse = errdefs.ErrUnavailable.WithMessage(once.ErrUnknownOutcome.Error())

func wrapNoResponse(err error) error { return fmt.Errorf("%w (%w)", errNoResponse, err) }

// leaderResponseBody marks read errors as unknown outcomes and releases the request's context on Close.
type leaderResponseBody struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (b *leaderResponseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = wrapNoResponse(err)
	}

	return n, err
}

func (b *leaderResponseBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// dialLeader returns the leader's node ID and a link to it. If the leader is unreachable, it waits for the next one,
// which is safe because nothing has been sent yet.
func (m *Manager) dialLeader(ctx context.Context) (string, *link.Link, error) {
	waitCtx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	for {
		id, addr, ok := m.raft.Leader()
		if !ok {
			return "", nil, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}

		dialCtx, cancelDial := context.WithCancelCause(waitCtx)
		stop := m.cancelOnLeaderChange(dialCtx, id, cancelDial)
		l, err := m.peers.get(dialCtx, addr)
		stop()
		cancelDial(nil)
		if err == nil {
			return id, l, nil
		}

		_ = wait.Sleep(waitCtx, leaderPollInterval)

		if waitCtx.Err() != nil || !m.WaitForLeader(waitCtx, leaderTimeout) {
			return "", nil, errdefs.ErrUnavailable.WithMessage(
				"the swarm's leader at " + addr + " cannot be reached: " + err.Error())
		}
	}
}

// cancelOnLeaderChange calls abort once node id is no longer the leader. It watches until ctx is done or stop is
// called.
func (m *Manager) cancelOnLeaderChange(ctx context.Context, id string, abort context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	// Most requests finish before the timer fires, and need no goroutine.
	timer := time.AfterFunc(leaderPollInterval, func() {
		tick := time.NewTicker(leaderPollInterval)
		defer tick.Stop()

		var since time.Time
		for {
			now := time.Now()
			if leader, _, _ := m.raft.Leader(); leader == id {
				since = time.Time{}
			} else if since.IsZero() {
				since = now
			} else if now.Sub(since) >= leaderGracePeriod {
				abort(errLeaderChanged)
				return
			}

			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	})
	return func() {
		timer.Stop()
		cancel()
	}
}

// WhileLeading returns a context that ends soon after this manager has ceased to lead. The caller must call stop.
func (m *Manager) WhileLeading(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stopWatching := m.cancelOnLeaderChange(ctx, m.cfg.NodeID, cancel)
	return ctx, func() {
		stopWatching()
		cancel(nil)
	}
}

// HandOver transfers leadership before a shutdown, which saves the swarm an election timeout. It does nothing on a
// follower or a sole manager, and only logs a failure.
func (m *Manager) HandOver(ctx context.Context) {
	if servers, err := m.raft.Servers(); err != nil || len(servers) < 2 || !m.raft.IsLeader() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()

	if err := m.raft.TransferLeadership(ctx); err != nil {
		m.log.Warn("failed to transfer leadership before shutdown", "node", m.cfg.NodeID, "error", err)
	}
}

// leaderTimeout is how long a write waits for a leader. An election takes one second, or three with a split vote.
const leaderTimeout = 4 * time.Second

// minLeaderTimeout applies once the swarm has been leaderless for longer than an election takes. A leader that is
// back sends a heartbeat every 0.2 s.
const minLeaderTimeout = 300 * time.Millisecond

// leaderWaitTime returns how long to wait for a leader: as long as an election may still be in progress.
func (m *Manager) leaderWaitTime() time.Duration {
	return max(leaderTimeout-m.raft.LeaderlessFor(), minLeaderTimeout)
}

// WaitForLeader waits up to d for a leader and reports whether one is known.
func (m *Manager) WaitForLeader(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()

	for !m.HasLeader() {
		if wait.Sleep(ctx, leaderPollInterval) != nil {
			return false
		}
	}
	return true
}

// runOnLeader calls local if this manager is the leader. Otherwise it sends the request in to the leader's endpoint
// at path and decodes the response into out. It retries as [once.Do] does.
func (m *Manager) runOnLeader(ctx context.Context, local func(context.Context) error, path string, in, out any) error {
	return once.Do(ctx, m.store.Index(), func(ctx context.Context) error {
		if !m.WaitForLeader(ctx, m.leaderWaitTime()) {
			return errdefs.ErrUnavailable.WithMessage(m.noLeaderMessage(ctx))
		}

		m.ensureEvents(ctx)
		if m.raft.IsLeader() {
			return local(ctx)
		}

		return m.callLeader(ctx, path, in, out)
	})
}

func (m *Manager) callLeader(ctx context.Context, path string, in, out any) error {
	return rpc.Post(ctx, &http.Client{Transport: leaderTransport{m}}, path, in, out)
}

// leaderRoute returns a transport to the leader for the dispatcher, or true if this manager is the leader.
func (m *Manager) leaderRoute() (http.RoundTripper, bool, error) {
	if m.raft.IsLeader() {
		return nil, true, nil
	}
	if !m.HasLeader() {
		return nil, false, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
	}

	return leaderTransport{m}, false, nil
}

// LeaderlessFor returns how long this manager has known no leader, or 0.
func (m *Manager) LeaderlessFor() time.Duration { return m.raft.LeaderlessFor() }
