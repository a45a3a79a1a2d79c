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

// quorumProbeTimeout is how long noLeaderMessage waits before it counts a manager as unreachable.
const quorumProbeTimeout = time.Second

// lostQuorumAdvice follows every message that reports too few reachable managers.
const lostQuorumAdvice = "Bring the other managers back. If they are lost for good, " +
	`run "shoal swarm init --force-new-cluster" on one remaining manager; ` +
	"do not if they are only cut off from here, which would split the swarm in two"

// noLeaderMessage returns the no-leader error text, with the number of managers reachable from here.
func (m *Manager) noLeaderMessage(ctx context.Context) string {
	if err := m.checkSoleDisk(); err != nil {
		return err.Error()
	}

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
			} else if m.responds(ctx, s.Addr) {
				reachable.Add(1)
			}
		})
	}

	wg.Wait()
	quorum := voters/2 + 1
	message := fmt.Sprintf("%s (%d of %d managers can be reached from here; %d are needed)",
		control.NoLeader, reachable.Load(), voters, quorum)
	if int(reachable.Load()) < quorum {
		message += ". " + lostQuorumAdvice
	}
	if fault := m.findBlockingFault(); fault != "" {
		message += ". This manager " + fault.Describe()
	}

	return message
}

// responds reports whether the manager at addr answers a request. A link to a dead one stays open for seconds.
func (m *Manager) responds(ctx context.Context, addr string) bool {
	err := m.Call(ctx, addr, pathHealth, struct{}{}, nil)
	return err == nil || errdefs.IsPermissionDenied(err)
}

// staleError matches [control.ErrStale]. Its text is computed lazily, so that a read that tolerates stale data does
// not wait for unreachable managers to be counted.
type staleError struct{ text func() string }

func (s staleError) Error() string        { return s.text() }
func (s staleError) Is(target error) bool { return target == control.ErrStale }
func (s staleError) Unwrap() error        { return errdefs.ErrUnavailable }

// readBarrier waits until the replica has every write acknowledged before the call. Without a leader it returns a
// staleError after leaderWaitTime.
func (m *Manager) readBarrier(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.leaderWaitTime())
	defer cancel()

	for {
		index, err := m.readIndex(ctx)
		if err == nil {
			if m.store.WaitIndex(ctx, index) == nil {
				m.watchForEvents()
				m.synced.Store(true)
				return nil
			}

			return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(
				"this manager is behind the swarm's leader (entry %d of %d): try again or ask another manager",
				m.store.Index(), index))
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

// sessionBarrier waits until this replica may serve a new agent session. Without a leader, agents still benefit from
// it, but only if it has caught up once: after a restart it holds only its last snapshot.
func (m *Manager) sessionBarrier(ctx context.Context) error {
	if err := m.readBarrier(ctx); !errors.Is(err, control.ErrStale) || !m.synced.Load() {
		return err
	}

	return nil
}

// readIndex returns the log index that a consistent read must wait for.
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
