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
	// leaderPoll is how often a request that waits for its answer looks whether the one that it was sent to still leads.
	leaderPoll = 50 * time.Millisecond
	// leaderGrace is for how long it waits once that one leads no more: a leader that hands over answers what it has begun.
	leaderGrace = 100 * time.Millisecond
	// handOverTimeout bounds the handing over of leadership by a daemon that is told to end. Without it the others need an
	// election time-out.
	handOverTimeout = 2 * time.Second
)

// errDeposed ends what waits for a manager that leads no more.
var errDeposed = errors.New("the manager leads no more")

// leaderTransport sends requests to whoever leads when they are made. A leader that dies in between answers nothing and its
// connection may look sound for seconds, so a request waits only as long as this manager takes that one for the leader.
type leaderTransport struct{ m *Manager }

func (t leaderTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	id, l, err := t.m.toLeader(r.Context())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	stop := t.m.whileLeads(ctx, id, cancel)
	resp, err := l.RoundTrip(r.WithContext(ctx))
	stop()
	if err != nil {
		deposed := context.Cause(ctx) == errDeposed
		cancel(nil)
		if deposed {
			return nil, errUnheard
		}

		return nil, unheard(err)
	}

	if resp.StatusCode == http.StatusSwitchingProtocols {
		context.AfterFunc(r.Context(), func() { cancel(nil) }) // its body must stay one that can be written to
		return resp, nil
	}

	resp.Body = &lastRead{resp.Body, cancel}
	return resp, nil
}

// errUnheard says that a request may have reached the leader, whose answer did not come.
var errUnheard = errdefs.ErrUnavailable.WithMessage(once.ErrUnknownOutcome.Error())

func unheard(err error) error { return fmt.Errorf("%w (%w)", errUnheard, err) }

// lastRead frees what belongs to a request once its answer is read.
type lastRead struct {
	io.ReadCloser
	free context.CancelCauseFunc
}

func (b *lastRead) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = unheard(err)
	}
	return n, err
}

func (b *lastRead) Close() error {
	defer b.free(nil)
	return b.ReadCloser.Close()
}

// toLeader returns a link to the manager that leads. Nothing is sent before there is one, so it waits for the next leader
// where the last one cannot be reached.
func (m *Manager) toLeader(ctx context.Context) (string, *link.Link, error) {
	within, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	for {
		id, addr, ok := m.raft.Leader()
		if !ok {
			return "", nil, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}

		dial, abandon := context.WithCancelCause(within)
		stop := m.whileLeads(dial, id, abandon)
		l, err := m.peers.to(dial, addr)
		stop()
		abandon(nil)
		if err == nil {
			return id, l, nil
		}

		select {
		case <-time.After(leaderPoll):
		case <-within.Done():
		}

		if within.Err() != nil || !m.WaitForLeader(within, leaderWait) {
			return "", nil, errdefs.ErrUnavailable.WithMessage("the swarm's leader at " + addr + " cannot be reached: " + err.Error())
		}
	}
}

// whileLeads calls end with errDeposed when the manager leads no more, until ctx ends or stop is called.
func (m *Manager) whileLeads(ctx context.Context, id string, end context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	// Most requests are over before the first look.
	first := time.AfterFunc(leaderPoll, func() {
		tick := time.NewTicker(leaderPoll)
		defer tick.Stop()
		var since time.Time
		for {
			now := time.Now()
			if leader, _, _ := m.raft.Leader(); leader == id {
				since = time.Time{}
			} else if since.IsZero() {
				since = now
			} else if now.Sub(since) >= leaderGrace {
				end(errDeposed)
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
		first.Stop()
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

// leaderWait is how long a change waits for a leader: an election takes a second, with a split vote three.
const leaderWait = 4 * time.Second

// leaderGlance is how long it waits where there has been no leader for longer than an election takes: one that is there
// again is heard every 0.2 s.
const leaderGlance = 300 * time.Millisecond

// patience is how long to wait for a leader: as long as an election may still be under way.
func (m *Manager) patience() time.Duration {
	return max(leaderWait-m.raft.Leaderless(), leaderGlance)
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

// onLeader runs here if this manager leads, else asks the leader at path. It repeats that as [once.Do] does.
func (m *Manager) onLeader(ctx context.Context, here func(context.Context) error, path string, in, out any) error {
	return once.Do(ctx, m.store.Index(), func(ctx context.Context) error {
		if !m.WaitForLeader(ctx, m.patience()) {
			return errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}
		if m.raft.IsLeader() {
			return here(ctx)
		}

		return m.askLeader(ctx, path, in, out)
	})
}

func (m *Manager) askLeader(ctx context.Context, path string, in, out any) error {
	return rpc.Post(ctx, &http.Client{Transport: leaderTransport{m}}, path, in, out)
}

// leader is what the dispatcher asks.
func (m *Manager) leader() (http.RoundTripper, bool, error) {
	if m.raft.IsLeader() {
		return nil, true, nil
	}
	if _, _, ok := m.raft.Leader(); !ok {
		return nil, false, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
	}
	return leaderTransport{m}, false, nil
}
