package sim

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// pickMode gives a new service a random mode. It returns the flags for the trace.
func (w *world) pickMode(s *cluster.Service) string {
	n := uint64(w.rng.IntN(8))
	maxConcurrent := uint64(1 + w.rng.IntN(3))
	switch w.rng.IntN(8) {
	case 0, 1:
		s.Spec.Mode.Global = &swarm.GlobalService{}
		w.stats.Modes[1]++
		return "--mode global"
	case 2, 3:
		s.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{TotalCompletions: &n, MaxConcurrent: &maxConcurrent}
		s.JobStatus = &swarm.JobStatus{LastExecution: w.leader.store.Now()}
		w.stats.Modes[2]++
		return fmt.Sprintf("--mode replicated-job --replicas %d --max-concurrent %d",
			n, maxConcurrent) + w.maybeSchedule(s)
	case 4:
		s.Spec.Mode.GlobalJob = &swarm.GlobalJob{}
		s.JobStatus = &swarm.JobStatus{LastExecution: w.leader.store.Now()}
		w.stats.Modes[3]++
		return "--mode global-job" + w.maybeSchedule(s)
	}

	s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n}
	w.stats.Modes[0]++
	return fmt.Sprintf("--replicas %d", n) + w.maybeAutoscale(s)
}

// startNextRun starts a new run of an updated job. A scheduled job runs only if the update was forced.
func (w *world) startNextRun(s, old *cluster.Service) {
	if s.JobStatus == nil {
		return
	}

	if cluster.Scheduled(&s.Spec) && s.Spec.TaskTemplate.ForceUpdate <= old.Spec.TaskTemplate.ForceUpdate {
		return
	}

	s.JobStatus.JobIteration.Index++
	s.JobStatus.LastExecution = w.leader.store.Now()
	w.stats.Runs++
}

// relabelNode moves a node to a random zone.
func (w *world) relabelNode(n *cluster.Node) {
	zone := string('a' + rune(w.rng.IntN(3)))
	w.update("node update --label-add zone="+zone+" "+n.ID, func(tx *store.Tx) error {
		n, ok := store.Get[*cluster.Node](tx.Snapshot, n.ID)
		if !ok {
			return nil
		}

		c := n.Clone().(*cluster.Node)
		c.Spec.Labels = map[string]string{"zone": zone}
		w.stats.Relabeled++
		tx.Write(store.PutSpec(c))
		return nil
	})
}

// isPlaced reports whether the task has been assigned to its node.
func isPlaced(t *cluster.Task) bool {
	return t.NodeID != "" && cluster.StateOrder(t.Status.State) >= cluster.StateOrder(swarm.TaskStateAssigned)
}

func slotName(t *cluster.Task) string {
	if t.Global {
		return t.NodeID
	}
	return fmt.Sprint(t.Slot)
}

// satisfiesTask reports whether the node meets the task's constraints. It is deliberately independent of package
// cluster.
func satisfiesTask(n *cluster.Node, t *cluster.Task) bool {
	return satisfiesConstraints(n, t.Spec.Placement)
}

func satisfiesConstraints(n *cluster.Node, p *swarm.Placement) bool {
	for _, c := range p.Constraints {
		if c == "node.labels.zone != a" && n.Spec.Labels["zone"] == "a" {
			return false
		}
	}
	return true
}

func isNodePaused(snap *store.Snapshot, id string) bool {
	n, ok := store.Get[*cluster.Node](snap, id)
	return ok && n.Spec.Availability == swarm.NodeAvailabilityPause
}

// inCurrentRun reports whether the task belongs to its job's current run. It is always true for other services.
func inCurrentRun(s *cluster.Service, t *cluster.Task) bool {
	return s.JobStatus == nil || t.JobIteration != nil && t.JobIteration.Index == s.JobStatus.JobIteration.Index
}

// checkNewTask checks that a job's task is still needed, and that a global task's node is eligible.
func (ck *checker) checkNewTask(before *store.Snapshot, svc *cluster.Service, t *cluster.Task) {
	w := ck.world
	if w.opts.Late || ck.changedSinceRound(svc) {
		return
	}

	if !inCurrentRun(svc, t) || (svc.JobStatus != nil) != (t.JobIteration != nil) {
		w.failf("task %s is of run %v of service %s, which is at %v", t.ID, t.JobIteration, svc.ID, svc.JobStatus)
	}

	if j := svc.Spec.Mode.ReplicatedJob; j != nil && uint64(t.Slot) >= *j.TotalCompletions {
		w.failf("task %s has slot %d of job %s, which has %d", t.ID, t.Slot, svc.ID, *j.TotalCompletions)
	}

	if isBetweenRuns(svc) {
		w.failf("task %s of service %s belongs to no run: %+v", t.ID, svc.ID, svc.Schedule)
	}

	if svc.JobStatus != nil {
		for o := range before.TasksByService(svc.ID) {
			sameWork := o.SlotClaim() == t.SlotClaim() && inCurrentRun(svc, o)
			if sameWork && o.Status.State == swarm.TaskStateComplete && !ck.changedSinceRound(o) {
				w.failf("task %s of %s.%s repeats the work of task %s", t.ID, svc.ID, slotName(t), o.ID)
			}
		}
	}

	if !t.Global {
		return
	}

	n, ok := store.Get[*cluster.Node](before, t.NodeID)
	if ok && ck.changedSinceRound(n) {
		return
	}

	active := ok && n.Status.State != swarm.NodeStateDown && n.Spec.Availability == swarm.NodeAvailabilityActive
	if !active || !satisfiesTask(n, t) {
		w.failf("task %s of global service %s was made for node %s, which is not eligible", t.ID, svc.ID, t.NodeID)
	}

	if svc.JobStatus != nil && n.CreatedAt.After(svc.JobStatus.LastExecution) {
		w.failf("task %s of global job %s is on node %s, which came after the job began", t.ID, svc.ID, t.NodeID)
	}
}

// stoppedByJob reports whether a job may stop the task: it is from an older run, its slot was scaled away, or another
// task has completed the slot.
func stoppedByJob(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	if j := svc.Spec.Mode.ReplicatedJob; !inCurrentRun(svc, t) || j != nil && uint64(t.Slot) >= *j.TotalCompletions {
		return true
	}

	for o := range snap.TasksByService(svc.ID) {
		if o.SlotClaim() == t.SlotClaim() && inCurrentRun(svc, o) && o.Status.State == swarm.TaskStateComplete {
			return true
		}
	}

	return false
}

// checkJob checks that a job does not exceed its maximum concurrency.
func (w *world) checkJob(snap *store.Snapshot, s *cluster.Service) {
	j := s.Spec.Mode.ReplicatedJob
	if j == nil || w.opts.Late {
		return
	}

	working := uint64(0)
	for t := range snap.TasksByService(s.ID) {
		if inCurrentRun(s, t) && t.WantsToRun() && !t.Ended() {
			working++
		}
	}

	if working > *j.MaxConcurrent {
		w.failf("%d tasks of job %s are active, at most %d", working, s.ID, *j.MaxConcurrent)
	}
}

// isFinalAttempt reports whether the restart policy rules out a successor to the task. A task that was shut down
// counts only under the condition "none".
func isFinalAttempt(t *cluster.Task) bool {
	rp := t.Spec.RestartPolicy
	switch {
	case t.WantsToRun():
		return false
	case rp == nil:
		return false
	case rp.Condition == swarm.RestartPolicyConditionNone:
		return true
	case rp.Condition == swarm.RestartPolicyConditionOnFailure && t.Status.State == swarm.TaskStateComplete:
		return true
	}

	state := t.Status.State
	exited := state == swarm.TaskStateFailed || state == swarm.TaskStateRejected || state == swarm.TaskStateComplete
	return exited && rp.MaxAttempts != nil && t.Attempt >= *rp.MaxAttempts
}

// slotState summarizes the tasks of one slot.
type slotState struct {
	live      bool // a task is running or about to
	completed bool // a job's task has succeeded
	exhausted bool // the restart policy allows no more attempts
}

// slotsOf returns the state of a service's slots, by claim ID.
func slotsOf(snap *store.Snapshot, s *cluster.Service) map[string]*slotState {
	out := map[string]*slotState{}
	for t := range snap.TasksByService(s.ID) {
		if !inCurrentRun(s, t) || t.DesiredState == swarm.TaskStateRemove || t.IsCanary() {
			continue
		}

		st := out[t.SlotClaim()]
		if st == nil {
			st = &slotState{}
			out[t.SlotClaim()] = st
		}

		c, ok := store.Get[*cluster.Claim](snap, t.SlotClaim())
		st.live = st.live || t.WantsToRun() && !t.Ended()
		st.completed = st.completed || s.JobStatus != nil && t.Status.State == swarm.TaskStateComplete
		st.exhausted = st.exhausted || ok && c.Owner == t.ID && isFinalAttempt(t)
	}

	return out
}

// unsettledMode describes how the service's tasks differ from what its mode requires, or returns "".
func unsettledMode(snap *store.Snapshot, s *cluster.Service) string {
	slots := slotsOf(snap, s)
	m := s.Spec.Mode
	switch {
	case m.Replicated != nil:
		if uint64(len(slots)) != s.Replicas() {
			return fmt.Sprintf("service %s has %d slots, not %d", s.ID, len(slots), s.Replicas())
		}

		return ""
	case m.ReplicatedJob != nil:
		live, ended := uint64(0), uint64(0)
		for _, st := range slots {
			switch {
			case st.live:
				live++
			case st.completed, st.exhausted:
				ended++
			}
		}

		if isBetweenRuns(s) {
			if live > 0 {
				return fmt.Sprintf("job %s has %d active slots between its runs", s.ID, live)
			}

			return ""
		}

		if want := min(*m.ReplicatedJob.TotalCompletions-ended, *m.ReplicatedJob.MaxConcurrent); live != want {
			return fmt.Sprintf("job %s has %d active slots and %d that have ended, of %d",
				s.ID, live, ended, *m.ReplicatedJob.TotalCompletions)
		}

		return ""
	}

	for n := range store.List[*cluster.Node](snap) {
		st := slots[cluster.ClaimSlotNode(s.ID, n.ID)]
		if st == nil {
			st = &slotState{}
		}

		delete(slots, cluster.ClaimSlotNode(s.ID, n.ID))
		wanted := nodeSchedulable(n) && satisfiesConstraints(n, s.Spec.TaskTemplate.Placement)
		if s.JobStatus != nil && (n.CreatedAt.After(s.JobStatus.LastExecution) || isBetweenRuns(s)) {
			wanted = false
		}

		switch {
		case wanted && !st.live && !st.completed && !st.exhausted:
			return fmt.Sprintf("global service %s has no task on node %s", s.ID, n.ID)
		case !wanted && st.live && !isNodePaused(snap, n.ID):
			return fmt.Sprintf("global service %s has a task on node %s, which is not eligible", s.ID, n.ID)
		}
	}

	for k := range slots {
		return fmt.Sprintf("global service %s has %s, whose node is gone", s.ID, k)
	}

	return ""
}
