package manager

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/once"
)

const (
	// leaderPollInterval is how often a request that waits for its answer looks whether the one that it was sent to still leads.
	leaderPollInterval = 50 * time.Millisecond
	// leaderGracePeriod is for how long it waits once that one leads no more: a leader that hands over answers what it has begun.
	leaderGracePeriod = 100 * time.Millisecond
	// handOverTimeout bounds the handing over of leadership by a daemon that is told to end. Without it the others need an
	// election time-out.
	handOverTimeout = 2 * time.Second
)

// errLeaderChanged ends what waits for a manager that leads no more.
var errLeaderChanged = errors.New("the manager leads no more")

// leaderTransport sends requests to whoever leads when they are made. A leader that dies in between answers nothing and its
// connection may look sound for seconds, so a request waits only as long as this manager takes that one for the leader.
type leaderTransport struct{ m *Manager }

func (t leaderTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	id, l, err := t.m.dialLeader(r.Context())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	stop := t.m.cancelOnLeaderChange(ctx, id, cancel)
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
		context.AfterFunc(r.Context(), func() { cancel(nil) }) // its body must stay one that can be written to
		return resp, nil
	}

	resp.Body = &leaderResponseBody{resp.Body, cancel}
	return resp, nil
}

// errNoResponse says that a request may have reached the leader, whose answer did not come.
var errNoResponse = errdefs.ErrUnavailable.WithMessage(once.ErrUnknownOutcome.Error())

func wrapNoResponse(err error) error { return fmt.Errorf("%w (%w)", errNoResponse, err) }

// leaderResponseBody frees what belongs to a request once its answer is read.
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

// dialLeader returns a link to the manager that leads. Nothing is sent before there is one, so it waits for the next leader
// where the last one cannot be reached.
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

		select {
		case <-time.After(leaderPollInterval):
		case <-waitCtx.Done():
		}

		if waitCtx.Err() != nil || !m.WaitForLeader(waitCtx, leaderTimeout) {
			return "", nil, errdefs.ErrUnavailable.WithMessage("the swarm's leader at " + addr + " cannot be reached: " + err.Error())
		}
	}
}

// cancelOnLeaderChange calls end with errDeposed when the manager leads no more, until ctx ends or stop is called.
func (m *Manager) cancelOnLeaderChange(ctx context.Context, id string, abort context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	// Most requests are over before the first look.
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

// HandOver gives leadership to another manager before this one ends, so that the swarm needs no election time-out.
func (m *Manager) HandOver(ctx context.Context) {
	if servers, err := m.raft.Servers(); err != nil || len(servers) < 2 || !m.raft.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	if err := m.raft.Transfer(ctx); err != nil {
		m.log.Warn("handing over before the end", "node", m.cfg.NodeID, "error", err)
	}
}

// leaderTimeout is how long a change waits for a leader: an election takes a second, with a split vote three.
const leaderTimeout = 4 * time.Second

// minLeaderTimeout is how long it waits where there has been no leader for longer than an election takes: one that is there
// again is heard every 0.2 s.
const minLeaderTimeout = 300 * time.Millisecond

// leaderWaitTime is how long to wait for a leader: as long as an election may still be under way.
func (m *Manager) leaderWaitTime() time.Duration {
	return max(leaderTimeout-m.raft.Leaderless(), minLeaderTimeout)
}

// WaitForLeader waits until a leader is known.
func (m *Manager) WaitForLeader(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, _, ok := m.raft.Leader(); ok {
			return true
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
}

// runOnLeader runs here if this manager leads, else asks the leader at path. It repeats that as [once.Do] does.
func (m *Manager) runOnLeader(ctx context.Context, local func(context.Context) error, path string, in, out any) error {
	return once.Do(ctx, m.store.Index(), func(ctx context.Context) error {
		if !m.WaitForLeader(ctx, m.leaderWaitTime()) {
			return errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}
		if m.raft.IsLeader() {
			return local(ctx)
		}

		return m.callLeader(ctx, path, in, out)
	})
}

func (m *Manager) callLeader(ctx context.Context, path string, in, out any) error {
	return rpc.Post(ctx, &http.Client{Transport: leaderTransport{m}}, path, in, out)
}

// leaderRoute is what the dispatcher asks.
func (m *Manager) leaderRoute() (http.RoundTripper, bool, error) {
	if m.raft.IsLeader() {
		return nil, true, nil
	}
	if _, _, ok := m.raft.Leader(); !ok {
		return nil, false, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
	}
	return leaderTransport{m}, false, nil
}
