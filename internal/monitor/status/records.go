package status

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/lib/order"
)

// Records is the part of a store's snapshot that the judge reads. The client, which also judges, links no store.
type Records interface {
	TasksByService(id string) iter.Seq[*cluster.Task]
	Node(id string) (*cluster.Node, bool)
}

// FromRecords returns a service for the judge. Its times are swarm time.
func FromRecords(snap Records, s *cluster.Service) Service {
	out := Service{Service: s.Service}
	out.ServiceStatus = CountTasks(snap, s)
	ShowFinal(&out.Service, snap, s)

	// A task can fail for good after the monitor period has completed its update.
	if HasUpdateState(&s.Service, swarm.UpdateStateCompleted) && s.JobStatus == nil && hasLimitedRestarts(s) {
		out.UpdateStatus = cmp.Or(finalUpdateStatus(snap, s), s.UpdateStatus)
	}

	isAsleep := intent.OfSleep(s) == intent.Asleep
	for t := range snap.TasksByService(s.ID) {
		if !t.IsCanary() && t.MatchesService(s) && !(isAsleep && t.DesiredState == swarm.TaskStateReady) {
			out.Tasks = append(out.Tasks, t)
		}
	}
	slices.SortFunc(out.Tasks, NewestFirst)
	return out
}

// hasFailedRun reports whether a job's UpdateStatus speaks of its run, and not of its steps.
func hasFailedRun(s *swarm.Service) bool {
	return cluster.ParseUpdateMessage(s.UpdateStatus).Reason == cluster.JobRunFailed
}

// CountTasks counts a service's tasks as Docker does, except that tasks on down nodes do not count as running. For
// a job it counts only the current run. Canaries are no replicas, and do not count.
func CountTasks(snap Records, s *cluster.Service) *swarm.ServiceStatus {
	st := &swarm.ServiceStatus{}
	m := s.Spec.Mode
	switch {
	case intent.OfSleep(s) == intent.Asleep:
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

		if IsRunning(snap, t) && !t.IsCanary() {
			st.RunningTasks++
		}
	}

	st.CompletedTasks = uint64(len(completed))
	return st
}

// ShowFinal synthesizes an UpdateStatus for a job whose run finished with failures, and for a service with
// exited tasks that will not be restarted. Docker reports nothing in these cases, so its client waits forever for the
// service to converge. With this status the client exits, with an error if tasks failed.
func ShowFinal(out *swarm.Service, snap Records, s *cluster.Service) {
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
		Message:   cluster.JobRunFailed.Message(fmt.Sprintf("%d of %d tasks failed for good", failed, total)),
	}
}

// DueAt returns when a task was meant to start.
func DueAt(t *cluster.Task) time.Time { return order.Latest(t.CreatedAt, t.StartAt) }

// IsRunning reports whether the task runs in good health, is meant to, and is on a node that is neither down nor
// unheard.
func IsRunning(snap Records, t *cluster.Task) bool {
	if t.Status.State != swarm.TaskStateRunning || !t.WantsToRun() || t.IsUnhealthy() {
		return false
	}

	n, ok := snap.Node(t.NodeID)
	return ok && n.Status.State != swarm.NodeStateDown && !n.IsUnheard()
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
func finalUpdateStatus(snap Records, s *cluster.Service) *swarm.UpdateStatus {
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
