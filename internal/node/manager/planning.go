package manager

import (
	"context"
	"errors"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile"
	"shoal.dev/shoal/internal/reconcile/address"
	"shoal.dev/shoal/internal/reconcile/liveness"
	"shoal.dev/shoal/internal/store"
)

// watchLeadership runs the planners while this manager leads.
func (m *Manager) watchLeadership(ctx context.Context) error {
	var stop func()
	defer func() {
		if stop != nil {
			stop()
		}
	}()
	for {
		select {
		case <-ctx.Done():
			return nil
		case leading, ok := <-m.raft.LeadershipCh():
			if stop != nil {
				stop()
				stop = nil
			}

			if !ok {
				return nil
			}

			m.log.Info("leadership of the swarm", "node", m.cfg.NodeID, "leading", leading)
			if leading && m.successor.Load() == nil {
				stop = m.startPlanning(ctx)
			}
		case <-m.superseded:
			if stop != nil {
				stop()
			}

			return nil // this membership plans no more
		}
	}
}

// startPlanning starts the planners and returns what stops them and waits for their end.
func (m *Manager) startPlanning(ctx context.Context) func() {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	runner := reconcile.NewRunner(reconcile.Config{
		Store:    m.store,
		Observed: m.dispatch,
		NewID:    cluster.NewID,
		Log:      m.log,
		Planners: m.cfg.Planners,
	})
	m.runner.Store(runner)
	go func() {
		defer close(done)
		defer m.runner.CompareAndSwap(runner, nil)
		// A plan must not be made from a state older than what the last leader acknowledged.
		if err := m.catchUp(ctx); err != nil {
			return // leadership was lost, or the daemon ends
		}

		// Nodes are heard from here on: none can have a session with a manager that is behind it.
		m.dispatch.BecomeLeader()
		go m.watchDemotions(ctx)
		if err := runner.Run(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, store.ErrNotLeader) {
			m.log.Error("the planners stopped", "error", err)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// PlannerReasons returns the planners' current explanations, or nil unless this manager is the leader.
func (m *Manager) PlannerReasons() []reconcile.Reason {
	if r := m.runner.Load(); r != nil {
		return r.Reasons()
	}

	return nil
}

// replanForNode has planned at once what depends on news of a node: its liveness, and the tasks that wait for its kernel.
func (m *Manager) replanForNode(nodeID string) {
	if r := m.runner.Load(); r != nil {
		r.Poke(liveness.Planner{}.Name(), reconcile.Key(nodeID))
		r.Poke(address.Planner{}.Name(), address.KeyHeld)
	}
}

// catchUp repeats until this leader's store has everything that was committed.
func (m *Manager) catchUp(ctx context.Context) error {
	for {
		index, err := m.raft.ReadIndex(ctx)
		if err == nil {
			return m.store.WaitIndex(ctx, index)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}

		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}
