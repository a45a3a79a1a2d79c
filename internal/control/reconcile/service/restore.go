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

// stopForRestore empties the service's slots, as scaling to zero would. So they are filled again later, whatever the
// restart policy. A slot whose work is finished keeps its tasks, or a job or a migration would run a second time.
func (b *planBuilder) stopForRestore() {
	const reason = "its stack's data is being restored"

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
