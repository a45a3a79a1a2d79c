package service

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// stoppedServices returns the services that the event of a stack stops or starts.
func stoppedServices(snap *store.Snapshot, e store.Event) (keys []reconcile.Key) {
	old, _ := e.Old.(*cluster.Stack)
	stack, _ := e.New.(*cluster.Stack)
	if intent.GivesSameOrders(old, stack) {
		return nil
	}

	for _, s := range snap.StackServices(e.ID) {
		keys = append(keys, reconcile.Key(s.ID))
	}
	return keys
}

// backendKeys returns the services that a restore may have left running until the task has stopped.
func backendKeys(snap *store.Snapshot, t *cluster.Task) (keys []reconcile.Key) {
	svc, exists := store.Get[*cluster.Service](snap, t.ServiceID)
	if !exists || snap.StackOf(svc).ActiveRestore() == nil {
		return nil
	}

	for _, d := range svc.Dependencies() {
		if backend, exists := snap.ResolveDependency(svc, d); exists {
			keys = append(keys, reconcile.Key(backend.ID))
		}
	}
	return keys
}

// waitsForProxy reports whether a proxy of the stack may still pass a request to the service. A restore stops both
// first if both have visitors, and that request would then fail.
func (b *planBuilder) waitsForProxy() bool {
	for _, other := range b.snap.StackServices(b.stored.Spec.Labels[cluster.LabelStack]) {
		for t := range b.snap.TasksByService(other.ID) {
			if b.snap.MayBeRunning(t) && intent.MayHaveVisitors(other, t) && b.isBehind(other) {
				return true
			}
		}
	}
	return false
}

// stopForRestore empties the service's slots, as scaling to zero would. So they are filled again later, whatever the
// restart policy. A slot whose work is finished keeps its tasks, or a job or a migration would run a second time.
func (b *planBuilder) stopForRestore() {
	const reason = "its stack's data is being restored"

	if intent.IsEntry(b.stored) && b.waitsForProxy() {
		return
	}

	for t := range b.snap.SideTasks(b.svc.ID) {
		if t.WantsToRun() {
			b.addGroup(reason, desiredStateChange(t, swarm.TaskStateShutdown))
		}
	}
	b.retireEarlierRuns(nil)

	isFinished := map[slotID]bool{}
	active, _ := b.loadSlots()
	for _, s := range active {
		hasCompleted := s.current.Status.State == swarm.TaskStateComplete && !b.mayRestart(s)
		isEndedJob := b.svc.JobStatus != nil && s.current.Ended()
		isFinished[s.slotID] = hasCompleted || isEndedJob
	}

	for t := range b.snap.TasksByService(b.svc.ID) {
		isHistory := isFinished[slotIDOf(t)] && t.Ended()
		if !isHistory && !b.isFromEarlierRun(t) {
			b.removeTask(t, reason)
		}
	}
}
