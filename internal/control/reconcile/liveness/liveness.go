// Package liveness is the planner that marks nodes as ready or down, based on their heartbeats.
//
// It writes the state and message of a node's status. It does not contact nodes. Package service evicts the tasks of a
// node that is down, and chooses those to take back when it returns.
//
// A daemon that announces a clean stop makes its node disconnected: the node keeps its tasks and gets no new ones. It
// is down after [cluster.StopAllowance], or sooner if it is drained or its machine is lost (stop.go).
//
// A node that is too old for the swarm is disconnected too, until it is upgraded or drained. The managers refuse it, so
// its silence does not mean that its tasks have ended.
package liveness

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// DefaultPeriod is the default heartbeat period.
	DefaultPeriod = 2 * time.Second
	// maxMissedHeartbeats is the number of missed heartbeats after which a node is down.
	maxMissedHeartbeats = 3
	// pollInterval is how often a node that is not ready is replanned, since a heartbeat causes no store event. The
	// heartbeat's receiver may poke the runner for a faster reaction.
	pollInterval = 250 * time.Millisecond
	// maxBacklogWait is how much longer a node may be silent while the managers have a backlog.
	maxBacklogWait = time.Minute
	// maxDeafTime limits how much of a silence is put down to the managers' slowness, which may never end.
	maxDeafTime = 5 * time.Minute
)

const tooOldMessage = "its version of Shoal is too old for this swarm: " + cluster.TooOldAdvice

// Planner updates the status of nodes. Its keys are node IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "liveness" }

// Keys returns a node whose status changed, or all nodes if the heartbeat period changed.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if n == nil || old != nil && old.Status == n.Status {
			return nil
		}

		return []reconcile.Key{reconcile.Key(e.ID)}
	case cluster.KindSwarm:
		old, _ := e.Old.(*cluster.Swarm)
		s, _ := e.New.(*cluster.Swarm)
		if old == nil || s == nil || old.Spec.Dispatcher != s.Spec.Dispatcher {
			return p.AllKeys(snap)
		}
	}

	return nil
}

// AllKeys returns every node.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for n := range store.List[*cluster.Node](snap) {
		keys = append(keys, reconcile.Key(n.ID))
	}
	return keys
}

// heartbeatPeriod returns the swarm's heartbeat period.
func heartbeatPeriod(s *cluster.Swarm) time.Duration {
	if s != nil && s.Spec.Dispatcher.HeartbeatPeriod > 0 {
		return s.Spec.Dispatcher.HeartbeatPeriod
	}
	return DefaultPeriod
}

// HeartbeatTimeout returns how long a node may be silent before it is down. Agents send heartbeats 10% faster than
// the period, which leaves time to detect maxMissedHeartbeats misses within as many periods.
func HeartbeatTimeout(period time.Duration) time.Duration {
	return maxMissedHeartbeats * period * 9 / 10
}

// Plan updates a node's status from its last heartbeat.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	n, ok := store.Get[*cluster.Node](snap, string(key))
	if !ok {
		return reconcile.Plan{}
	}

	if awaitsUpgrade(n) {
		plan := planStatus(n, swarm.NodeStateDisconnected, tooOldMessage, "its version is refused")
		plan.ReplanAt = env.Now.Add(pollInterval)
		return plan
	}

	// Without a heartbeat, count from when this manager became the leader or the node joined, whichever is later.
	since, heard := env.Observed.LastHeard(n.ID)
	if !heard {
		since = env.Observed.LeaderSince()
		if since.IsZero() { // not tracking heartbeats yet, so silence means nothing
			return reconcile.Plan{ReplanAt: env.Now.Add(pollInterval)}
		}

		since = order.Latest(since, n.CreatedAt)
	}

	deadline := since.Add(HeartbeatTimeout(heartbeatPeriod(snap.Swarm())))
	if stop, ok := currentStop(snap, n, env); ok {
		plan := planStop(snap, n, stop, env)
		plan.ReplanAt = env.Now.Add(pollInterval)
		return plan
	}

	departures, _ := env.Observed.(reconcile.DepartureObserver)
	switch {
	case heard && departures != nil && departures.Gone(n.ID):
		plan := planStatus(n, swarm.NodeStateDown, cluster.NodeLeftMessage, "it announced its departure")
		plan.ReplanAt = env.Now.Add(pollInterval)
		return plan
	case !env.Now.Before(deadline) && mayBeHeldUp(snap, n, deadline, env):
		return reconcile.Plan{ReplanAt: env.Now.Add(pollInterval)}
	case !env.Now.Before(deadline):
		plan := planStatus(n, swarm.NodeStateDown, "heartbeat failure", "not heard in time")
		plan.ReplanAt = env.Now.Add(pollInterval)
		return plan
	case heard:
		plan := planStatus(n, swarm.NodeStateReady, clockSkewMessage(n, env.Observed), "heard")
		if n.Status.State == swarm.NodeStateDown || len(n.Stop.Lost) > 0 {
			plan.Groups = append(service.TakeBackTasks(snap, n, env), plan.Groups...)
		}

		plan.ReplanAt = nextLook(deadline, env.Now)
		return plan
	case n.Status.State == swarm.NodeStateReady:
		return reconcile.Plan{ReplanAt: deadline}
	}

	return reconcile.Plan{ReplanAt: env.Now.Add(pollInterval)}
}

// awaitsUpgrade reports whether a node that is too old keeps its tasks. One that is known only from a backup does not,
// since it may have been lost with its swarm.
func awaitsUpgrade(n *cluster.Node) bool {
	isDrained := n.Spec.Availability == swarm.NodeAvailabilityDrain
	return n.IsTooOld() && n.Status.State != swarm.NodeStateDown && !isDrained && !n.IsUnheard()
}

// nextLook returns the last whole second before a deadline, and after that the deadline itself. A live node has been
// heard again by then, so one round a second serves them all.
func nextLook(deadline, now time.Time) time.Time {
	if early := deadline.Truncate(time.Second); early.After(now) {
		return early
	}
	return deadline
}

// mayBeHeldUp reports whether it may be the managers' fault that the node has missed its deadline.
func mayBeHeldUp(snap *store.Snapshot, n *cluster.Node, deadline time.Time, env reconcile.Env) bool {
	// A single server runs this very planner. It is overloaded, and replacing its tasks would add to the load.
	isSingleServer := n.Spec.Role == swarm.NodeRoleManager && snap.Count(cluster.KindNode) == 1
	if isSingleServer && env.Now.Sub(deadline) < maxDeafTime {
		return true
	}

	backlog, ok := env.Observed.(reconcile.BacklogObserver)
	if !ok {
		return false
	}

	overdue := env.Now.Sub(deadline) - min(backlog.DeafTime(n.ID), maxDeafTime)
	return overdue < 0 || overdue < maxBacklogWait && (backlog.MayBeMoving(n) || backlog.HasBacklog())
}

// planStatus returns a plan that sets the node's state, or an empty one if it is up to date.
func planStatus(n *cluster.Node, s swarm.NodeState, message, why string) reconcile.Plan {
	if n.Status.State == s && (s == swarm.NodeStateDown || n.Status.Message == message) {
		return reconcile.Plan{}
	}

	c := n.Clone().(*cluster.Node)
	c.Status.State, c.Status.Message = s, message
	c.Stop = cluster.NodeStop{}
	return reconcile.Plan{Groups: []store.Group{{Why: why, Changes: []store.Change{store.PutState(c)}}}}
}
