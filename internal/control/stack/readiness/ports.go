package readiness

import (
	"cmp"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// PortFinder finds the ports that the new tasks of one service must open, from the sockets of its earlier tasks.
type PortFinder struct {
	snap *store.Snapshot
	// lastReady returns the task that has become ready most recently, or nil. lastReadyWithSpec does the same among the
	// tasks with the spec in force. Both search once.
	lastReady, lastReadyWithSpec func() *cluster.Task
	lendsNamespace               func() bool
}

// NewPortFinder returns the finder for a service, whose replicas are made from inForce. lendsNamespace reports whether
// another service runs in a namespace of this service's tasks.
func NewPortFinder(snap *store.Snapshot, svc, inForce *cluster.Service, lendsNamespace func() bool) PortFinder {
	return PortFinder{
		snap:              snap,
		lastReady:         sync.OnceValue(func() *cluster.Task { return findLastReady(snap, svc, false) }),
		lastReadyWithSpec: sync.OnceValue(func() *cluster.Task { return findLastReady(snap, inForce, true) }),
		lendsNamespace:    lendsNamespace,
	}
}

// FindAwaited returns the [cluster.Task.AwaitedPorts] for a new task of svc.
func (f PortFinder) FindAwaited(svc *cluster.Service) []uint16 {
	if !cluster.WaitsForPorts(svc.Spec.Labels) {
		return nil
	}

	last := f.lastReady()
	switch {
	case last == nil:
		return nil
	case last.MatchesService(svc):
		// Its sockets do not count here: a restart must not wait for a port that the program opens only on demand.
		return last.AwaitedPorts
	case last.IsCanary(), updateStateOf(svc) == swarm.UpdateStateRollbackStarted:
		return nil // the earlier version need not serve what the newer one does
	}

	before := cmp.Or(svc.SpecBeforeUpdate(), &svc.Spec)
	ports := cluster.TargetsToKeepServing(before, &svc.Spec, last)

	// A port that a proxy's label names is recognized by its number or by that label, so an update may change either.
	for _, p := range status.FindProxiedPorts(f.snap, store.List[*cluster.Service](f.snap), &svc.Spec) {
		wasServed := func(old cluster.RoutedPort) bool {
			return (old.Port == p.Port || old.Label == p.Label) && last.Serves(old.Port)
		}
		isNeeded := slices.ContainsFunc(status.ListProxiedPorts(before, f.snap.Edge() != nil), wasServed)
		if isNeeded && !p.IsImplied && !slices.Contains(ports, p.Port) {
			ports = append(ports, p.Port)
		}
	}
	return ports
}

// FindExpected returns the [cluster.Task.ExpectedPorts] for a new task of svc that has the given AwaitedPorts.
func (f PortFinder) FindExpected(svc *cluster.Service, awaited []uint16) []uint16 {
	// A service that shares this one's network namespace may own the listener, and starts only once this one is
	// running.
	if !cluster.WaitsForPorts(svc.Spec.Labels) || f.lendsNamespace() {
		return nil
	}

	// After a rollback, the failed version says nothing about the one that returns.
	last := cmp.Or(f.lastReadyWithSpec(), f.lastReady())
	if last != nil && last.CheckFormerPorts() != nil && updateStateOf(svc) != swarm.UpdateStateRollbackStarted {
		last = f.lastReady() // a wrong port is no better for having been deployed before
	}

	published := cluster.PublishedTargets(&svc.Spec)
	if ports := f.findPortsBeforeRestore(svc, published); last == nil && len(ports) > 0 {
		return ports
	}
	if len(published) == 0 {
		return listFormerPorts(svc, last)
	}

	return slices.DeleteFunc(published, func(port uint16) bool {
		return slices.Contains(awaited, port) || wasIdle(svc, last, port)
	})
}

// findPortsBeforeRestore returns the ports that clients have used before a restore removed the service's tasks. Without
// them, a program behind a proxy would count as ready before it listens, and an unused published port would be awaited.
func (f PortFinder) findPortsBeforeRestore(svc *cluster.Service, published []uint16) []uint16 {
	r := f.snap.StackOf(svc).ActiveRestore()
	if r == nil || (svc.WantsEdge() && len(published) == 0) { // a route has its own check
		return nil
	}

	isUnused := func(port uint16) bool { return len(published) > 0 && !slices.Contains(published, port) }
	return slices.DeleteFunc(slices.Clone(r.ServedPorts[svc.ID]), isUnused)
}

// wasIdle reports whether the task last, which may be nil, has run with a published port on which it did not listen.
// Such a port may be unused on purpose. A program that has bound the wrong address has no such purpose.
func wasIdle(svc *cluster.Service, last *cluster.Task, port uint16) bool {
	if last == nil || last.Serves(port) || status.FindWrongBind(last, cluster.PublishedTargets(&svc.Spec)) != nil {
		return false
	}

	spec := &svc.Spec
	if !last.MatchesService(svc) {
		spec = cmp.Or(svc.SpecBeforeUpdate(), spec)
	}
	return slices.Contains(cluster.PublishedTargets(spec), port)
}

// listFormerPorts returns the ports at which other services have reached the task last, which may be nil. A route has
// its own check, so its service needs none.
func listFormerPorts(svc *cluster.Service, last *cluster.Task) []uint16 {
	if last == nil || svc.WantsEdge() {
		return nil
	}

	ports := last.ListServedPorts()
	if len(ports) > 0 && last.CheckFormerPorts() != nil && !last.MatchesService(svc) {
		// Its move to other ports may be the mistake that is now fixed.
		ports = slices.Concat(ports, last.ExpectedPorts())
	}
	return ports
}

// findLastReady returns the task with known sockets that has become ready most recently, or nil. It may have ended.
func findLastReady(snap *store.Snapshot, svc *cluster.Service, needsSpec bool) (last *cluster.Task) {
	for t := range snap.TasksByService(svc.ID) {
		if t.Sockets == nil || t.RunningAt.IsZero() {
			continue
		}

		isLater := last == nil || t.RunningAt.After(last.RunningAt)
		if isLater && (!needsSpec || t.MatchesService(svc)) {
			last = t
		}
	}
	return last
}

// MayBeMigrating reports whether a new task of svc belongs to an unfinished update to other code, which may
// convert the service's data as it starts. stack may be nil.
func MayBeMigrating(stack *cluster.Stack, svc *cluster.Service) bool {
	state := updateStateOf(svc)
	isUnfinished := state == "" || state == swarm.UpdateStateUpdating || state == swarm.UpdateStatePaused
	before := svc.SpecBeforeUpdate()
	return isUnfinished && before != nil &&
		stack.CompareProgramOf(svc.ID, &before.TaskTemplate, &svc.Spec.TaskTemplate) == cluster.NewCode
}

// updateStateOf returns the state of the service's latest update, or "" if that has not begun.
func updateStateOf(svc *cluster.Service) swarm.UpdateState {
	return cmp.Or(svc.UpdateStatus, &swarm.UpdateStatus{}).State
}
