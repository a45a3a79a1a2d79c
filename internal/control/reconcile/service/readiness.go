package service

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// findAwaitedPorts returns the [cluster.Task.AwaitedPorts] for a new task of svc.
func (b *planBuilder) findAwaitedPorts(svc *cluster.Service) []uint16 {
	if !cluster.WaitsForPorts(svc.Spec.Labels) {
		return nil
	}

	last := b.lastReady()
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
	for _, p := range status.FindProxiedPorts(b.snap, store.List[*cluster.Service](b.snap), &svc.Spec) {
		wasServed := func(old cluster.RoutedPort) bool {
			return (old.Port == p.Port || old.Label == p.Label) && last.Serves(old.Port)
		}
		isNeeded := slices.ContainsFunc(status.ListProxiedPorts(before, b.snap.Edge() != nil), wasServed)
		if isNeeded && !p.IsImplied && !slices.Contains(ports, p.Port) {
			ports = append(ports, p.Port)
		}
	}
	return ports
}

// findExpectedPorts returns the [cluster.Task.ExpectedPorts] for a new task of svc that has the given AwaitedPorts.
func (b *planBuilder) findExpectedPorts(svc *cluster.Service, awaited []uint16) []uint16 {
	// The program behind a lent namespace starts only once the lender is running.
	if !cluster.WaitsForPorts(svc.Spec.Labels) || b.lendsNamespace() {
		return nil
	}

	// After a rollback, the failed version says nothing about the one that returns.
	last := cmp.Or(b.lastReadyWithSpec(), b.lastReady())
	if last != nil && last.CheckFormerPorts() != nil && updateStateOf(svc) != swarm.UpdateStateRollbackStarted {
		last = b.lastReady() // a wrong port is no better for having been deployed before
	}

	published := cluster.PublishedTargets(&svc.Spec)
	if ports := b.findPortsBeforeRestore(svc, published); last == nil && len(ports) > 0 {
		return ports
	}
	if len(published) == 0 {
		return listFormerPorts(svc, last)
	}

	return slices.DeleteFunc(published, func(port uint16) bool {
		return slices.Contains(awaited, port) || wasIdle(svc, last, port)
	})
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

// mayBeMigrating reports whether a new task of svc belongs to an unfinished update to other code, which may
// convert the service's data as it starts. stack may be nil.
func mayBeMigrating(stack *cluster.Stack, svc *cluster.Service) bool {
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
