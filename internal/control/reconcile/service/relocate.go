package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// relocationPollInterval is how often a slot is replanned while its task is being relocated.
const relocationPollInterval = 5 * time.Second

// relocateTask replaces a task that package rebalance has marked as Moving. The new one starts first, unless the
// update config or the task's mounts speak against that.
func (b *planBuilder) relocateTask(s *slot) {
	cur := s.current
	t := b.newTask(s.slotID)
	t.Attempt = cur.Attempt

	if homes.RelocationStopsFirst(b.snap, b.svc, cur) {
		b.deferStart(t)
		b.replaceTask(s, t, "it moves to another node")
		return
	}

	b.deferToWriters(s, t)
	b.replanAt(b.env.Now.Add(relocationPollInterval))
	b.addGroup(s.String()+" moves to another node (start-first)", store.Create(t), b.claimChange(s, t))
}

// reasonDrained is the eviction reason of a task that has to leave only because of a drain.
const reasonDrained = "its node is drained"

// mayOutlastDrain reports whether a task on a drained node may serve on while its successor starts. That holds for a
// running replica of a start-first service, unless data or companions have to move with it.
func (b *planBuilder) mayOutlastDrain(t *cluster.Task) bool {
	isRunning := t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning
	if !isRunning || b.evictionReason(t) != reasonDrained || !b.isOnReadyNode(t) {
		return false
	}

	isReplaced := !t.Global && !t.IsCanary() && restartCondition(t) != swarm.RestartPolicyConditionNone
	movesAlone := b.meeting == nil && !homes.Follows(b.snap, t)
	return isReplaced && movesAlone && b.startsFirst()
}

// relocateFromDrain starts the successor of the slot's task beside it. It reports false if that could not start now.
func (b *planBuilder) relocateFromDrain(s *slot) bool {
	t := b.newTask(s.slotID)
	b.deferToWriters(s, t)
	if t.DesiredState != swarm.TaskStateRunning || b.excludes(t, s.current) {
		return false
	}

	old := cluster.ShallowCopy(s.current)
	old.Moving = true
	if old.MatchesService(b.svc) {
		t.Attempt = old.Attempt
	}

	b.addGroup(s.String()+": its node is drained (start-first)",
		store.PutSpec(old), store.Create(t), b.claimChange(s, t))
	return true
}

// awaitsSuccessor reports whether an old task stays on its drained node for the slot's current task. The drain must
// end, so the old task stops once the new one has found no node, has failed, or has used up its time to start.
func (b *planBuilder) awaitsSuccessor(s *slot, old *cluster.Task) bool {
	next := s.current
	isStarting := next.WantsToRun() && cluster.StateBefore(next.Status.State, swarm.TaskStateRunning)
	isRefused := next.NodeID == "" && next.Status.Err != ""
	deadline := next.CreatedAt.Add(cluster.ReadyTimeout(next.Labels))
	if !isStarting || isRefused || !b.env.Now.Before(deadline) || !b.mayOutlastDrain(old) {
		return false
	}

	b.replanAt(deadline)
	return true
}

// isRelocating reports whether a relocated task is still waiting for its replacement to run.
func isRelocating(s *slot) bool {
	for _, t := range s.tasks {
		if t != s.current && t.Moving && t.WantsToRun() {
			return true
		}
	}
	return false
}
