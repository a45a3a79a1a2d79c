package rollout

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
)

// usualStart is how long tasks may take to start before their revision counts as failing.
const usualStart = 30 * time.Second

// Failure is why a rollout ends before its revision is live: it has failed, or was superseded.
type Failure struct {
	State           cluster.RevisionState // failed or superseded
	Service, Reason string
	// GoesBack means that the whole revision is rolled back, and not only the service that has failed.
	GoesBack bool
}

// findAnyInterference returns the failure of a service that another command has removed, changed or stopped, or nil.
func (v *View) findAnyInterference() *Failure { return cmp.Or(v.findManualChange(), v.findStop()) }

// findManualChange returns the failure of a service that another command has removed or changed, or nil.
func (v *View) findManualChange() *Failure {
	for _, c := range v.rollout.Changes {
		if t := v.findInterference(c); t != nil {
			return t
		}
	}
	return nil
}

// findFailedService returns the failure of a service that the revision has changed or broken, or nil.
func (v *View) findFailedService() *Failure {
	// Services that change side by side do so whatever becomes of the others.
	if !v.isStaged() && !v.IsWritten() {
		return nil
	}
	for _, c := range v.rollout.Changes {
		if t := cmp.Or(v.findDeadPort(c), v.findFailure(c), v.findUnreachableTask(c)); t != nil {
			return t
		}
	}

	if t := v.findBrokenRoute(); t != nil {
		return t
	}
	for _, name := range v.rollout.Healthy {
		if reason := v.findBreakage(name); reason != "" {
			return v.Fail(name, brokenByOthers+reason)
		}
	}

	// A service that was broken before does not keep the others from their changes.
	for _, name := range v.rollout.Unchanged {
		switch verdict := v.verdicts[name]; {
		case v.services[name] == nil:
			return supersededBy(name, "was removed")
		case slices.Contains(v.rollout.Healthy, name): // findBreakage judges it
		case verdict.State == status.Failed && v.IsWritten() && len(v.listUnfinished()) == 0:
			return failedBy(name, verdict.Reason)
		}
	}

	if v.IsWritten() && len(v.listUnfinished()) == 0 {
		return v.FindNeverReached()
	}
	return nil
}

// findFailedPull returns the failure of a rollout whose images cannot be pulled, or nil.
func (v *View) findFailedPull(p *cluster.Preparation) *Failure {
	if p.Failure == "" {
		return nil
	}
	return v.FailBeforeChanges(p.FailedService, p.Failure)
}

// findInterference returns the failure of a service that somebody has removed, or has changed after the rollout.
func (v *View) findInterference(c *cluster.ServiceChange) *Failure {
	switch s := v.services[c.Name]; {
	case c.Spec == nil || c.ID == "" || c.IsAwaited && c.Progress == cluster.ChangeWaits:
	case s == nil || s.ID != c.ID:
		return supersededBy(c.Name, "was removed")
	case c.Progress == cluster.ChangeWaits, transition.IsRollback(s):
	case c.IsAwaited && c.Progress == cluster.ChangeMade && !reflect.DeepEqual(s.Spec.Mode, c.Spec.Mode):
		return supersededBy(c.Name, "was scaled by another command") // without replicas it would count as completed
	case !HasTemplate(s, c.Spec):
		return supersededBy(c.Name, "was changed by another command")
	}
	return nil
}

// findFailure returns the failure of a service whose change has begun and cannot succeed, or nil.
func (v *View) findFailure(c *cluster.ServiceChange) *Failure {
	if c.Spec == nil || c.Progress == cluster.ChangeWaits {
		return nil
	}

	s, verdict := v.services[c.Name], v.verdicts[c.Name]
	if verdict.State == status.Starting && HasAbandonedSlot(v.snap, s) {
		verdict = status.Verdict{State: status.Failed, Reason: "its task has lost its node, and is not to restart"}
	}

	switch {
	case verdict.State == status.Failed:
	case !transition.IsRollback(s):
		return v.findHopelessStart(c)
	case !v.isStaged():
		return nil // nothing waits, and the end of the rollback is part of the verdict
	case verdict.State == status.Updating: // its rollback is under way
		verdict.Reason = status.DescribeFailedUpdate(&s.Service)
	}

	t := v.Fail(c.Name, cmp.Or(v.describeFailedTask(s), verdict.Reason))
	wasAskedFor := transition.IsRollback(s) || v.rollout.FollowsTags
	t.GoesBack = t.GoesBack || (wasAskedFor && v.isStaged() && c.Before != nil)
	return t
}

// describeFailedTask returns why the task that has ended an update failed, or "". The update's message has only the
// task's ID, and the stack's history outlasts the task. The mode "swarm" keeps Docker's words.
func (v *View) describeFailedTask(s *cluster.Service) string {
	if !cluster.IsComposeMode(s.Spec.Labels) || cluster.ParseUpdateMessage(s.UpdateStatus).FailedTask == "" {
		return ""
	}

	for _, finding := range v.listCauses(s) {
		if t, ok := store.Get[*cluster.Task](v.snap, finding.TaskID); ok && t.Ended() {
			return finding.Message
		}
	}
	return ""
}

// Fail returns the failure of a rollout in which a service has failed. The revision goes back if the service deploys
// safely and asks for nothing else, and an earlier revision has been live.
func (v *View) Fail(service, reason string) *Failure {
	t := failedBy(service, reason)
	if !v.isStaged() || !v.hasFallback {
		return t
	}

	if c := v.changes[service]; c != nil {
		t.GoesBack = allowsRollback(c)
		return t
	}

	// The service is unchanged, so any of the changes may have broken it.
	t.GoesBack = !slices.ContainsFunc(v.rollout.Changes, func(c *cluster.ServiceChange) bool { return !allowsRollback(c) })
	return t
}

// allowsRollback reports whether the failure action of a change is rollback, by default or in so many words.
func allowsRollback(c *cluster.ServiceChange) bool {
	spec := cmp.Or(c.Spec, c.Before)
	action := cmp.Or(spec.UpdateConfig, &swarm.UpdateConfig{}).FailureAction
	isExplicit := cluster.IsComposeMode(spec.Labels) && action == swarm.UpdateFailureActionRollback
	return isExplicit || cluster.RollsBackByDefault(spec)
}

// HasAbandonedSlot reports whether a service that never restarts has a slot whose task was given up, as when its node
// is lost or drained. Only an update fills that slot again.
func HasAbandonedSlot(snap *store.Snapshot, s *cluster.Service) bool {
	policy := s.Spec.TaskTemplate.RestartPolicy
	if policy == nil || policy.Condition != swarm.RestartPolicyConditionNone || s.Spec.Mode.Replicated == nil {
		return false
	}
	if s.KeepsPrevious() || status.IsUpdating(&s.Service) {
		return false
	}

	// Only a slot's newest task counts. If that is of another spec, an update is about to begin.
	seen := map[int]bool{}
	for _, t := range slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst) {
		if seen[t.Slot] || t.IsCanary() || t.DesiredState == swarm.TaskStateRemove {
			continue
		}

		seen[t.Slot] = true
		if t.MatchesService(s) && !t.WantsToRun() && t.Status.State != swarm.TaskStateComplete {
			return true
		}
	}
	return false
}

// failedBy returns the failure of a rollout that stops where it is.
func failedBy(service, reason string) *Failure {
	return &Failure{State: cluster.RevisionFailed, Service: service, Reason: "service " + service + ": " + reason}
}

func supersededBy(service, event string) *Failure {
	return &Failure{State: cluster.RevisionSuperseded, Service: service, Reason: "service " + service + " " + event}
}

// IsWritten reports whether all services have their whole specs.
func (v *View) IsWritten() bool {
	return !slices.ContainsFunc(v.work(), func(c *cluster.ServiceChange) bool { return c.Progress != cluster.ChangeMade })
}

// IsOnlyStarting reports whether the services that the rollout has changed are up, or starting without errors. A script
// that does not wait may deploy again at that point, and expects a rollback to return here.
func (v *View) IsOnlyStarting() bool {
	unfinished := v.listUnfinished()
	for _, name := range unfinished {
		s := cmp.Or(v.services[name], &cluster.Service{})
		hasError := func(t *cluster.Task) bool { return t.Status.Err != "" }
		if cluster.RoomWait(s.UpdateStatus) != "" || slices.ContainsFunc(status.FromRecords(v.snap, s).Tasks, hasError) {
			return false
		}
	}
	return len(unfinished) == 0 || v.now.Sub(v.rollout.StartedAt) < usualStart
}

// FindChangedAccess returns the failure of a rollout that would overwrite ports, routes or an egress list that another
// command has changed, or nil. A mix of both versions would be one that nobody has asked for.
func (v *View) FindChangedAccess() *Failure {
	for _, c := range v.work() {
		s := v.services[c.Name]
		if s == nil || !c.ExposureWasChanged(&s.Spec) {
			continue
		}
		if cluster.ExposureOf(&s.Spec).Digest() == cluster.ExposureOf(c.Spec).Digest() {
			continue // the command has made the revision's own change
		}

		// The failure names no service. That lets the rollout take the new template back from this service too, if only
		// its hooks or canaries have run it.
		reason := "the ports, routes or egress list of service " + c.Name + " were changed by another command"
		return &Failure{State: cluster.RevisionSuperseded, Reason: reason}
	}
	return nil
}
