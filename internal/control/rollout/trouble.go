package rollout

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// usualStart is how long tasks may take to start before that speaks against their revision.
const usualStart = 30 * time.Second

// Trouble is why a rollout ends before its revision is live.
type Trouble struct {
	State           cluster.RevisionState // failed or superseded
	Service, Reason string
	// GoesBack means that the other services follow the one that has failed to their earlier specs.
	GoesBack bool
}

// Trouble returns why the rollout cannot go on, or nil.
func (v *View) Trouble() *Trouble {
	if len(v.rollout.Undo) > 0 {
		return nil
	}

	for _, c := range v.rollout.Changes {
		if t := v.findInterference(c); t != nil {
			return t
		}
	}

	// Services that change side by side do so whatever becomes of the others.
	if !v.isStaged() && !v.IsWritten() {
		return nil
	}
	for _, c := range v.rollout.Changes {
		if t := v.findFailure(c); t != nil {
			return t
		}
	}

	// A service that was broken before does not keep the others from their changes.
	for _, name := range v.rollout.Unchanged {
		switch verdict := v.verdicts[name]; {
		case v.services[name] == nil:
			return supersededBy(name, "was removed")
		case verdict.State == status.Failed && v.IsWritten() && len(v.listUnfinished()) == 0:
			return FailedBy(name, verdict.Reason)
		}
	}
	return nil
}

// findInterference returns the trouble with a service that somebody has removed, or has changed after the rollout.
func (v *View) findInterference(c *cluster.ServiceChange) *Trouble {
	switch s := v.services[c.Name]; {
	case c.Spec == nil || c.ID == "" || c.IsAwaited && c.Progress == cluster.ChangeWaits:
	case s == nil || s.ID != c.ID:
		return supersededBy(c.Name, "was removed")
	case c.Progress == cluster.ChangeWaits, IsRollingBack(s):
	case c.IsAwaited && c.Progress == cluster.ChangeMade && !reflect.DeepEqual(s.Spec.Mode, c.Spec.Mode):
		return supersededBy(c.Name, "was scaled by another command") // without replicas it would count as completed
	case !HasTemplate(s, c.Spec):
		return supersededBy(c.Name, "was changed by another command")
	}
	return nil
}

func (v *View) findFailure(c *cluster.ServiceChange) (t *Trouble) {
	s, verdict := v.services[c.Name], v.verdicts[c.Name]
	if verdict.State == status.Starting && WasCutShort(v.snap, s) {
		verdict = status.Verdict{State: status.Failed, Reason: "its task has lost its node, and is not to restart"}
	}
	if c.Spec == nil || c.Progress == cluster.ChangeWaits || verdict.State != status.Failed && !IsRollingBack(s) {
		return nil
	}

	if verdict.State == status.Updating { // it is on its way back
		verdict.Reason = status.DescribeFailedUpdate(&s.Service)
	}

	t = FailedBy(c.Name, verdict.Reason)
	t.GoesBack = v.isStaged() && c.Before != nil && (IsRollingBack(s) || v.rollout.FollowsTags)
	if verdict.State != status.Failed && !v.isStaged() {
		return nil // nothing waits, and the end of the rollback is part of the verdict
	}
	return t
}

// WasCutShort reports whether a service that never restarts has a slot whose task was given up, as when its node is
// lost or drained. Only an update fills that slot again.
func WasCutShort(snap *store.Snapshot, s *cluster.Service) bool {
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

// FailedBy returns the trouble of a rollout in which a service has failed.
func FailedBy(service, reason string) *Trouble {
	return &Trouble{State: cluster.RevisionFailed, Service: service, Reason: "service " + service + ": " + reason}
}

func supersededBy(service, event string) *Trouble {
	return &Trouble{State: cluster.RevisionSuperseded, Service: service, Reason: "service " + service + " " + event}
}

// IsWritten reports whether all services have their whole specs.
func (v *View) IsWritten() bool {
	return !slices.ContainsFunc(v.work(), func(c *cluster.ServiceChange) bool { return c.Progress != cluster.ChangeMade })
}

// IsOnlyStarting reports whether the services that the rollout has changed are up, or starting without trouble.
// A script that does not wait may deploy again at that point, and expects a rollback to return here.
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

// Undo returns the changes that follow a failure. Pruned services return in any case, and those that took their volumes
// or ports give way. stayed names the services that would go back, but have data which an old program may not read.
func (v *View) Undo(t *Trouble) (undo []*cluster.ServiceChange, stayed []string) {
	if !v.isStaged() || t.State != cluster.RevisionFailed || v.changes[t.Service] == nil {
		return nil, nil
	}

	pruned := slices.DeleteFunc(slices.Clone(v.rollout.Changes), func(c *cluster.ServiceChange) bool {
		return !c.Returns || c.Progress != cluster.ChangeMade || v.services[c.Name] != nil
	})

	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if c.Spec == nil || s == nil || c.Progress == cluster.ChangeWaits && c.Before == nil {
			continue
		}

		inForce, back := SpecInForce(s), cluster.CloneSpec(c.Before)
		hasNewTasks := inForce != nil && (c.Before == nil || !sameTemplate(inForce, c.Before))
		switch isInTheWay := slices.ContainsFunc(pruned, func(p *cluster.ServiceChange) bool {
			return takesVolume(c, p, c.Before) || sharesPort(&s.Spec, p.Before)
		}); {
		case isInTheWay:
		case !t.GoesBack && c.Name == t.Service && v.strandsOldTasks(s, c.Before):
			back = new(Interim(&s.Spec, c.Before))
			back.Mode = s.Spec.Mode
		case !t.GoesBack:
			continue
		case c.IsAwaited && v.rollout.FollowsTags && back != nil && TaskCount(back) != nil:
			*TaskCount(back) = 0 // the next deploy would keep the rejected image
		case c.IsAwaited, status.IsJob(&s.Service) && !cluster.Scheduled(&s.Spec): // the earlier spec would run again
			continue
		case hasNewTasks && len(writtenVolumes(inForce)) > 0:
			stayed = append(stayed, c.Name)
			continue
		}

		undo = append(undo, &cluster.ServiceChange{Name: c.Name, ID: s.ID, Spec: back})
		if c.Before == nil {
			undo[len(undo)-1].Before = &s.Spec
		}
	}

	for _, p := range pruned {
		undo = append(undo, &cluster.ServiceChange{Name: p.Name, Spec: p.Before, Login: p.Login})
	}
	return undo, stayed
}

// strandsOldTasks reports whether a paused update has taken ports or routes from old tasks that still serve. before
// may be nil.
func (v *View) strandsOldTasks(s *cluster.Service, before *swarm.ServiceSpec) (hasOld bool) {
	if before == nil || s.KeepsPrevious() || slices.Equal(cluster.PortsOf(&s.Spec), cluster.PortsOf(before)) &&
		maps.Equal(labels.OfRoutes(s.Spec.Labels), labels.OfRoutes(before.Labels)) {
		return false
	}

	for t := range v.snap.TasksByService(s.ID) {
		hasOld = hasOld || status.IsRunning(v.snap, t) && !t.MatchesService(s)
	}
	return hasOld
}

// IsRollingBack reports whether the service's latest update is a rollback, ended or not.
func IsRollingBack(s *cluster.Service) bool {
	return status.HasUpdateState(&s.Service,
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}
