package rollout

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
)

// UndoPlan is what follows the failure of a revision.
type UndoPlan struct {
	Changes []*cluster.ServiceChange
	// Stayed names the services that would go back, but have data which an old program may not read.
	Stayed []string
	// KeptRestrictions describes the restrictions of the failed revision that stay in force, such as "egress list of
	// shop_web".
	KeptRestrictions []string
}

// Undo returns the changes that follow a failure. Pruned services return in any case, and those that took their volumes
// or ports give way.
func (v *View) Undo(t *Trouble) (plan UndoPlan) {
	isRevisionsFault := t.GoesBack || v.changes[t.Service] != nil
	if !v.isStaged() || t.State != cluster.RevisionFailed || !isRevisionsFault {
		return plan
	}

	pruned := slices.DeleteFunc(slices.Clone(v.rollout.Changes), func(c *cluster.ServiceChange) bool {
		return !c.Returns || c.Progress != cluster.ChangeMade || v.services[c.Name] != nil
	})

	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if c.Spec == nil || s == nil || c.Progress == cluster.ChangeWaits && c.Before == nil {
			continue
		}

		back := cluster.CloneSpec(c.Before)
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
		case v.mustKeepNewProgram(c):
			plan.Stayed = append(plan.Stayed, c.Name)
			continue
		}

		undo := &cluster.ServiceChange{Name: c.Name, ID: s.ID, Spec: back}
		plan.Changes = append(plan.Changes, undo)
		if back == nil {
			undo.Before = &s.Spec
			continue
		}

		for _, restriction := range keepRestrictions(back, c, s) {
			plan.KeptRestrictions = append(plan.KeptRestrictions, restriction+" of "+c.Name)
		}
	}

	for _, p := range pruned {
		plan.Changes = append(plan.Changes, &cluster.ServiceChange{Name: p.Name, Spec: p.Before, Login: p.Login})
	}
	return plan
}

// keepRestrictions gives back, the spec to which a changed service returns, the restrictions that the service has now.
// It returns their names.
func keepRestrictions(back *swarm.ServiceSpec, c *cluster.ServiceChange, s *cluster.Service) (kept []string) {
	if c.Progress == cluster.ChangeMade && !IsRollingBack(s) {
		kept = losses.KeepClosed(back, c.Spec, &s.Spec)
	}

	inForce, _ := s.InForce()
	return append(kept, losses.KeepRestrictions(back, &inForce.Spec)...)
}

// strandsOldTasks reports whether a paused update has taken ports or routes from old tasks that still serve. before
// may be nil.
func (v *View) strandsOldTasks(s *cluster.Service, before *swarm.ServiceSpec) (hasOld bool) {
	if before == nil || s.KeepsPrevious() || slices.Equal(cluster.PortsOf(&s.Spec), cluster.PortsOf(before)) &&
		cluster.ExposureOf(&s.Spec).SameLabels(cluster.ExposureOf(before), cluster.PartRoutes) {
		return false
	}

	for t := range v.snap.TasksByService(s.ID) {
		hasOld = hasOld || status.IsRunning(v.snap, t) && !t.MatchesService(s)
	}
	return hasOld
}

// mustKeepNewProgram reports whether going back could give the old program files that the new program has upgraded.
func (v *View) mustKeepNewProgram(c *cluster.ServiceChange) bool {
	s := v.services[c.Name]
	inForce := SpecInForce(s)
	hasNewTasks := inForce != nil && (c.Before == nil || !sameTemplate(inForce, c.Before))
	if !hasNewTasks {
		return false
	}
	if !cluster.BehaviorOf(c.Spec.Labels).KeepsNewProgramOnItsData {
		return len(writtenVolumes(inForce)) > 0
	}

	// If one task cannot execute its program, neither can the others that are starting with the same spec.
	cannotStart := slices.ContainsFunc(v.listCauses(s), func(f cluster.Finding) bool { return f.Kind.IsPermanent() })
	return transition.MayHaveUpgradedData(v.snap, s, c.Before, cannotStart)
}

// ListMigrated names the services whose migrations have succeeded in this rollout.
func (v *View) ListMigrated() (names []string) {
	hasSucceeded := func(t *cluster.Task) bool {
		return t.SpecVersion > v.rollout.BaseIndex && t.Status.State == swarm.TaskStateComplete
	}
	isSuccessfulHook := func(t *cluster.Task) bool { return t.IsStep() && hasSucceeded(t) }

	for _, c := range v.rollout.Changes {
		ranHook := slices.ContainsFunc(slices.Collect(v.snap.SideTasks(c.ID)), isSuccessfulHook)
		ranItself := c.IsAwaited && slices.ContainsFunc(v.tasksOf(c.Name), hasSucceeded)
		if ranHook || ranItself {
			names = append(names, c.Name)
		}
	}
	return names
}
