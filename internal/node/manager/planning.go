package manager

import (
	"context"
	"errors"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/canaryscore"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/edge/acme"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node/swarmbackup"
)

// watchLeadership runs the leader's jobs while this manager leads.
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

			m.migrator.isDone.Store(false)
			m.log.Info("swarm leadership changed", "node", m.cfg.NodeID, "leading", leading)
			if leading && m.successor.Load() == nil {
				stop = startTerm(ctx, m.takeOver, m.leaderJobs())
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

// leaderJob is work that only the leader does. Its context spans one term. It must return within seconds of that
// context's end, because this manager's next term and its shutdown wait for it.
type leaderJob func(ctx context.Context)

// leaderJobs lists all that runs on the leader alone. A new job belongs in the first list, which waits for the end of a
// restore and never runs in a drill.
func (m *Manager) leaderJobs() []leaderJob {
	deploys := stack.New(m.cfg.Control)
	tagChecker := &tagcheck.Checker{
		Store:   m.store,
		Tags:    m.cfg.Control,
		Updates: deploys,
		Log:     m.log,
	}

	jobs := []leaderJob{
		m.dns.Run,
		m.Sender().Run,
		m.issueCertificates,
		m.follower.Run,
		tagChecker.Run,
		func(ctx context.Context) { m.logins.Run(ctx, m.store, m.cfg.Control.LogInToRegistry) },
		swarmbackup.Job{Store: m.store, Places: m.cfg.Places, Log: m.log}.Run,
	}
	for i, job := range jobs {
		jobs[i] = m.postpone(job, (*cluster.Swarm).IsSealed)
	}

	// These reach nothing but the swarm's own records and nodes.
	runRollouts := func(ctx context.Context) { deploys.RunRollouts(ctx, m.store, m.log) }
	runPreviews := func(ctx context.Context) { deploys.RunPreviews(ctx, m.store, m.log) }
	runOperations := func(ctx context.Context) { deploys.RunOperations(ctx, m.store, m.cfg.Engines, m.log) }
	return append(jobs, runPreviews, m.runPlanners, m.watchDemotions, m.runSwitches, m.watchTunnels,
		m.postpone(runRollouts, (*cluster.Swarm).IsRestoring), m.postpone(runOperations, (*cluster.Swarm).IsRestoring))
}

// postpone returns a job that begins once the swarm is no longer in a state to which it never returns.
func (m *Manager) postpone(job leaderJob, while func(*cluster.Swarm) bool) leaderJob {
	return func(ctx context.Context) {
		for snap := m.store.Snapshot(); while(snap.Swarm()); snap = m.store.Snapshot() {
			if m.store.WaitIndex(ctx, snap.Index()+1) != nil {
				return
			}
		}
		job(ctx)
	}
}

// startTerm calls takeOver and, if that succeeds, runs the jobs side by side. The returned function stops them and
// waits until all have returned.
func startTerm(ctx context.Context, takeOver func(context.Context) error, jobs []leaderJob) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var running sync.WaitGroup
	running.Go(func() {
		if err := takeOver(ctx); err != nil {
			return // lost leadership, or shutting down
		}

		for _, job := range jobs {
			running.Go(func() { job(ctx) })
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// takeOver prepares a new leader for its jobs.
func (m *Manager) takeOver(ctx context.Context) error {
	// Plans must be based on every write that the previous leader acknowledged.
	if err := m.catchUp(ctx); err != nil {
		return err
	}

	for err := m.migrator.open(ctx); err != nil; err = m.migrator.open(ctx) {
		if ctx.Err() != nil {
			return err
		}

		m.log.Error("the leader cannot start its work, and tries again", "error", err)
		_ = wait.Sleep(ctx, time.Second)
	}

	m.synced.Store(true)

	// Start the heartbeat deadlines only now: nodes cannot open a session with a manager that is behind.
	m.dispatch.BecomeLeader()
	return nil
}

// runPlanners runs the planners until ctx is done or this manager has lost leadership.
func (m *Manager) runPlanners(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var probing sync.WaitGroup
	defer probing.Wait()
	defer cancel()

	probes := &machineProbes{store: m.store, dial: m.cfg.Dial}
	probing.Go(func() { probes.run(ctx) })

	runner := reconcile.NewRunner(reconcile.Config{
		Store:    m.store,
		Observed: observer{m.dispatch, probes, m},
		NewID:    cluster.NewID,
		BurstGap: burstGap,
		Log:      m.log,
		Planners: m.cfg.Planners,
	})
	m.runner.Store(runner)
	defer m.runner.Store(nil)
	m.canaries.Store(&canaryscore.Board{})
	defer m.canaries.Store(nil)

	if err := runner.Run(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, store.ErrNotLeader) {
		m.log.Error("the planners stopped", "error", err)
	}
}

// issueCertificates obtains and renews the edge's certificates until ctx is done.
func (m *Manager) issueCertificates(ctx context.Context) {
	acme.Run(ctx, acme.Config{
		Store:    m.store,
		Applied:  m.dispatch.Applied,
		OpenZone: m.dns.OpenZone,
		Balancer: m.cfg.Cloud.BalancerHost,
		Log:      m.log,
	})
}

// PlannerReason returns a planner's current explanation for a key, or "" unless this manager is the leader.
func (m *Manager) PlannerReason(planner string, key reconcile.Key) string {
	if r := m.runner.Load(); r != nil {
		return r.Reason(planner, key)
	}

	return ""
}

// replanForNode wakes the planners that depend on a node's reports: its liveness, the tasks that wait for its
// network state, and the stacks that sleep.
func (m *Manager) replanForNode(nodeID string) {
	if r := m.runner.Load(); r != nil {
		r.Poke(liveness.Planner{}.Name(), reconcile.Key(nodeID))
		r.Poke(address.Planner{}.Name(), address.KeyDraining)
		if report, _ := m.dispatch.Use(nodeID); report != nil {
			r.Poke(idle.Planner{}.Name(), idle.Key)
		}
	}
}

// Observed returns what the planners know besides the cluster state, or nil unless this manager is the leader.
func (m *Manager) Observed() reconcile.Observed {
	if m.runner.Load() == nil {
		return nil
	}
	return m.dispatch
}

// catchUp waits until the leader's store has applied every committed entry.
func (m *Manager) catchUp(ctx context.Context) error {
	for {
		index, err := m.raft.ReadIndex(ctx)
		if err == nil {
			return m.store.WaitIndex(ctx, index)
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}
