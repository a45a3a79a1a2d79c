package manager

import (
	"context"
	"errors"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/edge/acme"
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

			m.log.Info("swarm leadership changed", "node", m.cfg.NodeID, "leading", leading)
			if leading && m.successor.Load() == nil {
				stop = m.startPlanning(ctx)
			}
		case <-m.superseded:
			if stop != nil {
				stop()
			}

			return nil
		}
	}
}

// burstGap is longer than a client that deploys a stack takes for one service, unless it has to ask a registry.
const burstGap = 100 * time.Millisecond

// startPlanning starts the planners. The returned function stops them and waits for them to exit.
func (m *Manager) startPlanning(ctx context.Context) func() {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	runner := reconcile.NewRunner(reconcile.Config{
		Store:    m.store,
		Observed: observer{m.dispatch, m},
		NewID:    cluster.NewID,
		BurstGap: burstGap,
		Log:      m.log,
		Planners: m.cfg.Planners,
	})
	m.runner.Store(runner)

	go func() {
		defer close(done)
		defer m.runner.CompareAndSwap(runner, nil)

		// Plans must be based on every write that the previous leader acknowledged.
		if err := m.catchUp(ctx); err != nil {
			return // lost leadership, or shutting down
		}

		m.synced.Store(true)

		// Start the heartbeat deadlines only now: nodes cannot open a session with a manager that is behind.
		m.dispatch.BecomeLeader()
		go m.watchDemotions(ctx)
		go m.dns.Run(ctx)
		go m.Sender().Run(ctx)
		go acme.Run(ctx, acme.Config{
			Store:    m.store,
			Applied:  m.dispatch.Applied,
			OpenZone: m.dns.OpenZone,
			Log:      m.log,
		})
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

// replanForNode wakes the planners that depend on a node's reports: its liveness, and the tasks that wait for its
// network state.
func (m *Manager) replanForNode(nodeID string) {
	if r := m.runner.Load(); r != nil {
		r.Poke(liveness.Planner{}.Name(), reconcile.Key(nodeID))
		r.Poke(address.Planner{}.Name(), address.KeyDraining)
	}
}

// catchUp waits until the leader's store has applied every committed entry.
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
