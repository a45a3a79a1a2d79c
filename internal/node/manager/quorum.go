package manager

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/rpc"
)

// quorumProbeTimeout bounds the asking of managers for a refusal: who does not answer within it cannot be reached.
const quorumProbeTimeout = time.Second

// noLeaderMessage says that the swarm has no leader and how many managers are missing, as seen from here.
func (m *Manager) noLeaderMessage(ctx context.Context) string {
	servers, err := m.raft.Servers()
	if err != nil || len(servers) == 0 {
		return control.NoLeader
	}

	ctx, cancel := context.WithTimeout(ctx, quorumProbeTimeout)
	defer cancel()
	var voters int
	var reachable atomic.Int64
	var wg sync.WaitGroup
	for _, s := range servers {
		if !s.Voter {
			continue
		}

		voters++
		wg.Go(func() {
			if s.ID == m.cfg.NodeID {
				reachable.Add(1)
			} else if l, err := m.peers.get(ctx, s.Addr); err == nil && l.Err() == nil {
				reachable.Add(1)
			}
		})
	}

	wg.Wait()
	return fmt.Sprintf("%s (%d of %d managers can be reached from here; %d are needed)", control.NoLeader, reachable.Load(), voters, voters/2+1)
}

// staleError is an error of [control.ErrStale]'s class with the text for the user. A read that is answered all the same has no
// use for the text, and does not wait for managers that do not answer to be counted.
type staleError struct{ text func() string }

func (s staleError) Error() string        { return s.text() }
func (s staleError) Is(target error) bool { return target == control.ErrStale }
func (s staleError) Unwrap() error        { return errdefs.ErrUnavailable }

// readBarrier waits until the store has every write that was acknowledged before, for as long as a change waits for a leader.
func (m *Manager) readBarrier(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.leaderWaitTime())
	defer cancel()
	for {
		index, err := m.readIndex(ctx)
		if err == nil {
			if m.store.WaitIndex(ctx, index) == nil {
				m.synced.Store(true)
				return nil
			}

			return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("this manager is behind the swarm's leader (entry %d of %d): try again or ask another manager", m.store.Index(), index))
		}

		select {
		case <-ctx.Done():
			m.log.Debug("read barrier", "error", err)
			if context.Cause(ctx) != context.DeadlineExceeded {
				return context.Cause(ctx)
			}

			return staleError{sync.OnceValue(func() string { return m.noLeaderMessage(context.WithoutCancel(ctx)) })}
		case <-time.After(50 * time.Millisecond): // an election may be under way
		}
	}
}

// sessionBarrier is readBarrier for agents that begin, which have use for what this manager knows also where nobody knows better. But one
// that has just begun itself knows no more than its last snapshot until it hears a leader.
func (m *Manager) sessionBarrier(ctx context.Context) error {
	if err := m.readBarrier(ctx); !errors.Is(err, control.ErrStale) || !m.synced.Load() {
		return err
	}
	return nil
}

func (m *Manager) readIndex(ctx context.Context) (uint64, error) {
	if m.raft.IsLeader() {
		return m.raft.ReadIndex(ctx)
	}
	var out readIndexResponse
	err := m.callLeader(ctx, pathReadIndex, nil, &out)
	return out.Index, err
}

type readIndexResponse struct{ Index uint64 }

func (m *Manager) handleReadIndex(w http.ResponseWriter, r *http.Request) {
	index, err := m.raft.ReadIndex(r.Context())
	rpc.Respond(w, readIndexResponse{index}, err)
}
