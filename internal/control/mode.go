package control

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ModeName returns Docker's name for a service's mode.
func ModeName(m swarm.ServiceMode) string {
	switch {
	case m.Global != nil:
		return "global"
	case m.ReplicatedJob != nil:
		return "replicated-job"
	case m.GlobalJob != nil:
		return "global-job"
	}

	return "replicated"
}

// ServiceStatus counts a service's tasks as Docker does, except that tasks on down nodes do not count as running. For
// a job it counts only the current run. Canaries are no replicas, and do not count.
func ServiceStatus(snap *store.Snapshot, s *cluster.Service) *swarm.ServiceStatus {
	st := &swarm.ServiceStatus{}
	m := s.Spec.Mode
	switch {
	case m.Replicated != nil:
		st.DesiredTasks = s.Replicas()
	case m.ReplicatedJob != nil && m.ReplicatedJob.MaxConcurrent != nil:
		st.DesiredTasks = *m.ReplicatedJob.MaxConcurrent
	}

	completed := map[string]bool{} // by slot: a node presumed lost can complete one a second time
	global := m.Global != nil || m.GlobalJob != nil
	for t := range snap.TasksByService(s.ID) {
		if s.JobStatus != nil {
			if t.JobIteration == nil || t.JobIteration.Index != s.JobStatus.JobIteration.Index {
				continue
			}

			if t.Status.State == swarm.TaskStateComplete {
				completed[t.SlotClaim()] = true
			}
		}

		jobTaskDone := s.JobStatus != nil && t.Status.State == swarm.TaskStateComplete
		if global && t.DesiredState == desiredTaskState(s) && !jobTaskDone {
			st.DesiredTasks++
		}

		if isRunning(snap, t) && !t.IsCanary() {
			st.RunningTasks++
		}
	}

	st.CompletedTasks = uint64(len(completed))
	return st
}

// isRunning reports whether the task runs, is meant to, and is not on a node that is down.
func isRunning(snap *store.Snapshot, t *cluster.Task) bool {
	if t.Status.State != swarm.TaskStateRunning || !t.WantsToRun() {
		return false
	}

	n, ok := store.Get[*cluster.Node](snap, t.NodeID)
	return ok && n.Status.State != swarm.NodeStateDown
}

// showFinalStatus synthesizes an UpdateStatus for a job whose run finished with failures, and for a service with
// exited tasks that will not be restarted. Docker reports nothing in these cases, so its client waits forever for the
// service to converge. With this status the client exits, with an error if tasks failed.
func showFinalStatus(out *swarm.Service, snap *store.Snapshot, s *cluster.Service) {
	if s.KeepsPrevious() {
		return
	}

	if s.JobStatus == nil {
		if s.UpdateStatus == nil && hasLimitedRestarts(s) {
			out.UpdateStatus = finalUpdateStatus(snap, s)
		}

		return
	}

	done, failed, active, total := cluster.JobProgress(s, snap.TasksByService(s.ID))
	if failed == 0 || active > 0 || done+failed < total {
		return
	}

	startedAt := s.JobStatus.LastExecution
	out.UpdateStatus = &swarm.UpdateStatus{
		State:     swarm.UpdateStatePaused,
		StartedAt: &startedAt,
		Message:   fmt.Sprintf("the job has ended: %d of %d tasks failed for good", failed, total),
	}
}

// hasLimitedRestarts reports whether the restart policy can leave an exited task without a replacement.
func hasLimitedRestarts(s *cluster.Service) bool {
	rp := s.Spec.TaskTemplate.RestartPolicy
	if rp == nil {
		return false
	}

	conditional := rp.Condition != "" && rp.Condition != swarm.RestartPolicyConditionAny
	return conditional || rp.MaxAttempts != nil && *rp.MaxAttempts > 0
}

// finalUpdateStatus summarizes the exited tasks that will not be restarted. It returns nil if there are none, or if
// other tasks have yet to start.
func finalUpdateStatus(snap *store.Snapshot, s *cluster.Service) *swarm.UpdateStatus {
	slots := map[string]*cluster.Task{} // each slot's task that should run, or else its latest
	for t := range snap.TasksByService(s.ID) {
		if t.DesiredState == swarm.TaskStateRemove {
			continue
		}

		prev := slots[t.SlotClaim()]
		if prev == nil || !prev.WantsToRun() && (t.WantsToRun() || t.CreatedAt.After(prev.CreatedAt)) {
			slots[t.SlotClaim()] = t
		}
	}

	if s.Spec.Mode.Replicated != nil && uint64(len(slots)) < s.Replicas() {
		return nil
	}

	var failed, last *cluster.Task
	count := 0
	for _, t := range slots {
		switch {
		case !t.MatchesService(s):
			return nil
		case t.WantsToRun() && t.Status.State == swarm.TaskStateRunning:
			continue
		case t.WantsToRun():
			return nil
		case t.Status.State == swarm.TaskStateFailed, t.Status.State == swarm.TaskStateRejected:
			count++
			if failed == nil || t.EndedAt.Before(failed.EndedAt) {
				failed = t
			}
		case t.Status.State != swarm.TaskStateComplete:
			return nil // it was stopped
		}

		if last == nil || t.EndedAt.After(last.EndedAt) {
			last = t
		}
	}

	startedAt := s.UpdatedAt
	switch {
	case failed != nil:
		return &swarm.UpdateStatus{
			State:     swarm.UpdateStatePaused,
			StartedAt: &startedAt,
			Message:   fmt.Sprintf("%d of %d tasks failed for good: %s", count, len(slots), failed.Status.Err),
		}
	case last != nil:
		done := last.EndedAt
		return &swarm.UpdateStatus{
			State:       swarm.UpdateStateCompleted,
			StartedAt:   &startedAt,
			CompletedAt: &done,
			Message:     "the tasks have completed and will not be restarted",
		}
	}

	return nil
}

// desiredTaskState returns the state that the service's tasks should reach.
func desiredTaskState(s *cluster.Service) swarm.TaskState {
	if s.JobStatus != nil {
		return swarm.TaskStateComplete
	}
	return swarm.TaskStateRunning
}

func isJob(m swarm.ServiceMode) bool { return m.ReplicatedJob != nil || m.GlobalJob != nil }
