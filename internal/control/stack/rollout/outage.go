package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
)

// Outage returns how long the rollout has left a service without a task for its clients. It returns nil if the service
// has such a task, has no clients, or was down before.
func (v *View) Outage(name string) *shoalapi.Outage {
	s := v.services[name]
	if s == nil || s.JobStatus != nil || !v.stack.IsRollingOut() {
		return nil
	}

	var last *cluster.Task // of the tasks that were ready, the last to end
	var next []*cluster.Task
	for t := range v.snap.TasksByService(s.ID) {
		switch {
		case t.Status.State == swarm.TaskStateRunning && !status.LeavesRequestsUnread(t, v.now):
			return nil
		case t.WantsToRun() && !t.Ended():
			next = append(next, t)
		case !t.RunningAt.IsZero() && (last == nil || t.EndedAt.After(last.EndedAt)):
			last = t
		}
	}
	if last == nil || len(next) == 0 || !last.HasListener() || last.EndedAt.Before(v.rollout.StartedAt) {
		return nil
	}

	// Other services reach a task as soon as it listens, however long its health check takes.
	isPublic := s.WantsEdge() || len(cluster.PortsOf(&s.Spec)) > 0
	listensAgain := func(t *cluster.Task) bool {
		return slices.ContainsFunc(last.ListServedPorts(), t.Serves) && !status.LeavesRequestsUnread(t, v.now)
	}
	if !isPublic && slices.ContainsFunc(next, listensAgain) {
		return nil
	}

	if intent.Of(v.snap, s, v.now).Effects().Visitors != intent.VisitorsWait { // as in a maintenance
		return nil
	}
	return &shoalapi.Outage{Length: v.now.Sub(last.EndedAt), Patience: v.findRemainingWait(s, next)}
}

// findRemainingWait returns how much longer the rollout waits at most for the first of a service's new tasks, or 0.
func (v *View) findRemainingWait(s *cluster.Service, tasks []*cluster.Task) (patience time.Duration) {
	isRelease := v.isStaged() && v.Activity() == ChangingServices && v.changes[s.Spec.Name] != nil
	isReplacing := !transition.IsRollback(s) && !s.KeepsPrevious()
	if !isRelease || !isReplacing || !cluster.IsComposeMode(s.Spec.Labels) {
		return 0
	}

	timeout := cluster.ReadyTimeout(s.Spec.Labels)
	if _, isChosen := s.Spec.Labels[cluster.LabelReadyTimeout]; !isChosen {
		spec := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		timeout = max(timeout, cmp.Or(spec.Healthcheck, &container.HealthConfig{}).StartPeriod)
	}

	for _, t := range tasks {
		since := status.DueAt(t)
		if t.Status.State == swarm.TaskStateStarting { // its node counts from the container's start
			since = t.Status.Timestamp
		}
		if left := since.Add(timeout).Sub(v.now); left > 0 && (patience == 0 || left < patience) {
			patience = left
		}
	}
	return patience
}
