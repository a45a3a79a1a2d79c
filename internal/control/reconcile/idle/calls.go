package idle

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
)

// This file counts the connections of callers as use. A caller of a service is a container on one of its networks that
// does not sleep with it. The node of each caller watches its connections, and lets new ones wait.
// See docs/internals/design/sleep.md.

// callers caches what one plan has found out about them. Resting stacks need only the survey of the nodes.
type callers struct {
	isSurveyed, isAwaited bool

	// stacks has, by network and node, the stack with which all tasks there sleep, or "" if there is no such stack.
	stacks map[string]map[string]string
}

// surveyNodes notes whether any node has a waiting call.
func (b *planBuilder) surveyNodes() {
	if b.callers.isSurveyed {
		return
	}

	b.callers.isSurveyed = true
	for n := range store.List[*cluster.Node](b.snap) {
		report, _ := b.reportOf(n.ID)
		for _, calls := range report.Calls {
			b.callers.isAwaited = b.callers.isAwaited || calls.IsAwaited
		}
	}
}

// indexTasks fills in [callers.stacks] for the networks of the sleepers.
func (b *planBuilder) indexTasks() {
	if b.callers.stacks != nil {
		return
	}

	b.callers.stacks = map[string]map[string]string{}
	sleepsWith := map[string]string{} // by service ID
	for svc := range b.snap.Sleepers() {
		sleepsWith[svc.ID] = stackOf(svc)
		for _, id := range svc.NetworkIDs() {
			b.callers.stacks[id] = map[string]string{}
		}
	}

	// A prepared task counts too, since it may start while a stack falls asleep.
	for t := range b.snap.AttachedTasks() {
		for _, a := range t.NetworksAttachments {
			byNode := b.callers.stacks[a.Network.ID]
			if byNode == nil || !b.isOnLiveNode(t) {
				continue
			}

			name := sleepsWith[t.ServiceID]
			if earlier, hasOthers := byNode[t.NodeID]; hasOthers && earlier != name {
				name = ""
			}
			byNode[t.NodeID] = name
		}
	}
}

// isOnLiveNode reports whether a node has been given the task. As with an edge, one that is down keeps no stack awake.
func (b *planBuilder) isOnLiveNode(t *cluster.Task) bool {
	n, exists := b.snap.Node(t.NodeID)
	return exists && !n.IsDownFor(t.ID) && !cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
}

// listCallingNodes returns the nodes that have a possible caller of the service, sorted by ID.
func (b *planBuilder) listCallingNodes(svc *cluster.Service) (nodes []*cluster.Node) {
	b.indexTasks()

	hasCaller := map[string]bool{}
	for _, network := range svc.NetworkIDs() {
		for id, name := range b.callers.stacks[network] {
			if name != stackOf(svc) {
				hasCaller[id] = true
			}
		}
	}

	for _, id := range slices.Sorted(maps.Keys(hasCaller)) {
		n, _ := b.snap.Node(id)
		nodes = append(nodes, n)
	}
	return nodes
}

// noteCalls passes each node's last call of the service to note. A node that has not reported counts as calling.
func (b *planBuilder) noteCalls(svc *cluster.Service, note func(idleFor time.Duration, at time.Time, what string)) {
	name := svc.Spec.Name
	for _, n := range b.listCallingNodes(svc) {
		report, at := b.reportOf(n.ID)
		switch calls, isReported := report.Calls[svc.ID]; {
		case !isReported:
			note(0, time.Time{}, "node "+n.Description.Hostname+" has not reported on connections to "+name)
		case calls.IsOpen:
			note(0, at, name+" has an open connection from another service")
		default:
			note(calls.IdleFor, at, name+" has had a connection or a new possible client")
		}
	}
}

// hasCalls reports whether a node with a possible caller has reported something about the stack that matches. A report
// that is missing is zero.
func (b *planBuilder) hasCalls(s stack, matches func(calls sleep.Traffic, at time.Time) bool) bool {
	for _, svc := range s.sleepers {
		for _, n := range b.listCallingNodes(svc) {
			report, at := b.reportOf(n.ID)
			calls, isReported := report.Calls[svc.ID]
			if !isReported {
				at = time.Time{}
			}
			if matches(calls, at) {
				return true
			}
		}
	}
	return false
}

// haveCallersConfirmed reports whether each node keeps new connections to the stack waiting, and has no open one. Even
// a user's command waits for that, because a program rarely expects the loss of a pooled connection.
func (b *planBuilder) haveCallersConfirmed(s stack) bool {
	nap := s.state().Nap
	return !b.hasCalls(s, func(calls sleep.Traffic, _ time.Time) bool { return calls.Nap != nap || calls.IsOpen })
}

// isCalledSince reports whether a caller may have had a connection to the stack after a time.
func (b *planBuilder) isCalledSince(s stack, since time.Time) bool {
	return b.hasCalls(s, func(calls sleep.Traffic, at time.Time) bool {
		return calls.IsOpen || at.Add(-calls.IdleFor).After(since)
	})
}

// findCaller returns the cause if a connection is waiting for a stack that is settling or asleep, or could not wake it.
func (b *planBuilder) findCaller(s stack) sleep.Cause {
	b.surveyNodes()

	nap := s.state().Nap
	isWaiting := func(calls sleep.Traffic, _ time.Time) bool { return calls.IsAwaited && calls.Nap == nap }
	if b.callers.isAwaited && b.hasCalls(s, isWaiting) {
		return sleep.ForCall
	}
	return ""
}

// listAwaitedDependencies returns the dependencies that must run before the service's next tasks can start.
func listAwaitedDependencies(svc *cluster.Service) []cluster.Dependency {
	switch {
	case svc.Spec.Mode.Replicated != nil && svc.Replicas() == 0:
		return nil
	case svc.HookWait != nil && !svc.HookWait.Failed:
		return svc.Dependencies()
	}
	return svc.UnmetDependencies()
}

// hasWaitingDependent reports whether a service that does not sleep with the stack cannot start without it. No
// connection could wake the stack for that service.
func (b *planBuilder) hasWaitingDependent(s stack) bool {
	isOwn := func(svc *cluster.Service) bool {
		return slices.ContainsFunc(s.sleepers, func(own *cluster.Service) bool { return own.ID == svc.ID })
	}

	for svc := range b.snap.WaitingServices() {
		for _, d := range listAwaitedDependencies(svc) {
			if target, exists := b.snap.ResolveDependency(svc, d); exists && isOwn(target) && !isOwn(svc) {
				return true
			}
		}
	}
	return false
}

// findConcernedStack returns the stack whose sleep a change of the service may affect, or "" if that may be any.
func findConcernedStack(svc *cluster.Service) string {
	if len(listAwaitedDependencies(svc)) > 0 {
		return ""
	}
	return stackOf(svc)
}

// hasRoute reports whether a request at the edge wakes the stack.
func (s stack) hasRoute() bool { return slices.ContainsFunc(s.sleepers, (*cluster.Service).WantsEdge) }
