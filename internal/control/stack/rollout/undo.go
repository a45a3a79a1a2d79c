package rollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
)

// UndoPlan is what follows the failure of a revision.
type UndoPlan struct {
	Changes []*cluster.ServiceChange
	// Stayed names the services that would go back, but have data which an old program may not read.
	Stayed []string
	// Working names those of Stayed that stay because they work; see [View.listWorking].
	Working []string
	// Effects has sentences on the services that have served with variables or data that they now lose.
	Effects []string
	// ChangedFiles holds some of the files that those services have changed.
	ChangedFiles []string
	// Obstacles explains what cannot go back by itself, where the cause is on a node or in a shared seeded volume.
	Obstacles []string
	// SetAside names the data that start copies have replaced.
	SetAside []string
	// KeptRestrictions describes the restrictions of the failed revision that stay in force, such as "egress list of
	// shop_web".
	KeptRestrictions []string

	// undecided names the services about which a [cluster.WriteCheck] may learn more.
	undecided []string
}

// addVerdict notes the verdict on a service's data, and reports whether the service stays.
func (p *UndoPlan) addVerdict(name string, verdict datasafety.Verdict) bool {
	if verdict.IsOpen {
		p.undecided = append(p.undecided, name)
	}
	if !verdict.KeepsNewProgram {
		return false
	}

	isNamed := func(file string) bool { return slices.Contains(p.ChangedFiles, file) }
	p.Stayed, p.ChangedFiles = append(p.Stayed, name), append(p.ChangedFiles, slices.DeleteFunc(verdict.Files, isNamed)...)
	if verdict.Obstacle != "" {
		p.Obstacles = append(p.Obstacles, verdict.Obstacle)
	}
	return true
}

// Undo returns the changes that follow a failure. Pruned services return, and those that took their volumes or ports
// give way, unless they have started another program on such a volume.
func (v *View) Undo(t *Failure) UndoPlan {
	isRevisionsFault := t.GoesBack || v.changes[t.Service] != nil
	if !v.isStaged() || t.State != cluster.RevisionFailed || !isRevisionsFault {
		return UndoPlan{}
	}

	// A service that must stay with another may keep a third from going back, through a second volume. So the plan is
	// repeated until it is stable.
	bound := map[string]string{}
	plan := v.planUndo(t, bound)
	for v.bindToStayingServices(plan, bound) {
		plan = v.planUndo(t, bound)
	}

	v.keepStackClosed(&plan)
	v.bringFilesBack(t, &plan)
	return plan
}

// keepStackClosed takes the ports out of an undo that the failed revision has removed, and keeps the ports and
// middlewares narrow that it has narrowed under another service's name.
func (v *View) keepStackClosed(plan *UndoPlan) {
	current := Specs{}
	for name, s := range v.services {
		inForce, _ := s.InForce()
		current[name] = inForce.Spec
	}

	for _, c := range plan.Changes {
		if c.Spec == nil {
			continue
		}

		c.Spec = cluster.CloneSpec(c.Spec) // that of a pruned service belongs to the rollout's record
		for _, restriction := range exposure.KeepStackClosed(c.Spec, current) {
			if kept := restriction + " of " + c.Name; !slices.Contains(plan.KeptRestrictions, kept) {
				plan.KeptRestrictions = append(plan.KeptRestrictions, kept)
			}
		}
	}
}

// planUndo is [View.Undo], given the services that must stay with others, and why.
func (v *View) planUndo(t *Failure, bound map[string]string) (plan UndoPlan) {
	pruned := slices.DeleteFunc(slices.Clone(v.rollout.Changes), func(c *cluster.ServiceChange) bool {
		return !c.Returns || c.Progress != cluster.ChangeMade || v.services[c.Name] != nil
	})

	changes, working := v.listChangesToUndo(pruned), v.listWorking(t)
	successors := v.judgeSuccessors(changes, pruned)
	pruned = slices.DeleteFunc(pruned, func(p *cluster.ServiceChange) bool {
		return slices.ContainsFunc(changes, func(c *cluster.ServiceChange) bool {
			return successors[c].KeepsNewProgram && v.conflictsWithPruned(c, p)
		})
	})

	for _, c := range changes {
		s := v.services[c.Name]
		if c.Spec == nil || s == nil || c.Progress == cluster.ChangeWaits && c.Before == nil {
			continue
		}

		for _, volume := range datasafety.ListReturnedVolumes(v.snap, v.stack, s) {
			plan.SetAside = append(plan.SetAside, fmt.Sprintf("%s@%d", volume.Name, volume.Epoch-1))
		}

		revert := transition.Revert{Cause: transition.FailedRevision, To: cluster.CloneSpec(c.Before), Change: c}
		switch {
		case plan.addVerdict(c.Name, successors[c]):
			continue
		case slices.ContainsFunc(pruned, func(p *cluster.ServiceChange) bool { return v.conflictsWithPruned(c, p) }):
			// It goes back whatever the other rules say, because a pruned service returns to its volume or port.
		case !t.GoesBack && c.Name == t.Service && v.strandsOldTasks(s, c.Before):
			// The failed template stays, and the old tasks get their ports and routes back.
			revert.To = new(Interim(&s.Spec, c.Before))
			revert.To.Mode = s.Spec.Mode
		case !t.GoesBack:
			continue
		case c.IsAwaited && v.rollout.FollowsTags && revert.To != nil && TaskCount(revert.To) != nil:
			*TaskCount(revert.To) = 0 // the next deploy would keep the rejected image
		case c.IsAwaited, cluster.IsJob(&s.Spec) && !cluster.Scheduled(&s.Spec): // the earlier spec would run again
			continue
		case slices.Contains(working, c.Name):
			plan.Stayed, plan.Working = append(plan.Stayed, c.Name), append(plan.Working, c.Name)
			continue
		case plan.addVerdict(c.Name, v.judgeData(c, c.Before)):
			continue
		case slices.Contains(v.stack.Latest().Stayed, c.Name) && c.Before != nil && HasTemplate(s, c.Before):
			continue // it has stayed after an earlier attempt of this revision, so c.Before is the failed spec too
		case bound[c.Name] != "":
			plan.addVerdict(c.Name, datasafety.Verdict{KeepsNewProgram: true, Obstacle: bound[c.Name]})
			continue
		case c.Name != t.Service && v.isWorkingReaderOfNewData(c):
			plan.addVerdict(c.Name, datasafety.Verdict{KeepsNewProgram: true})
			continue
		}

		if revert.To == nil { // the revision has created it
			plan.Changes = append(plan.Changes, &cluster.ServiceChange{Name: c.Name, ID: s.ID, Before: &s.Spec})
			continue
		}

		back, kept := revert.Spec(s)
		plan.Changes = append(plan.Changes, &cluster.ServiceChange{Name: c.Name, ID: s.ID, Spec: back})
		if c.Name != t.Service && v.hasServed(c) {
			plan.Effects = append(plan.Effects, describeEffects(&s.Spec, back)...)
		}
		for _, restriction := range kept {
			plan.KeptRestrictions = append(plan.KeptRestrictions, restriction+" of "+c.Name)
		}
	}

	for _, p := range pruned {
		plan.Changes = append(plan.Changes, &cluster.ServiceChange{Name: p.Name, Spec: p.Before, Login: p.Login})
	}
	return plan
}

// listChangesToUndo returns the rollout's changes. A rollout takes over the removals of the revision that it
// supersedes. If that revision has created a service in the place of a removed one, the service counts as created by
// this rollout.
func (v *View) listChangesToUndo(pruned []*cluster.ServiceChange) []*cluster.ServiceChange {
	changes := slices.Clone(v.rollout.Changes)
	for _, name := range slices.Sorted(maps.Keys(v.services)) {
		s := v.services[name]
		creation := &cluster.ServiceChange{Name: name, ID: s.ID, Spec: &s.Spec}
		creation.Progress = cluster.ChangeMade

		hasReplaced := func(p *cluster.ServiceChange) bool {
			cameLater := !p.MovedAt.IsZero() && !s.CreatedAt.Before(p.MovedAt)
			return cameLater && v.conflictsWithPruned(creation, p)
		}
		if !slices.ContainsFunc(pruned, hasReplaced) {
			continue
		}

		i := slices.IndexFunc(changes, func(c *cluster.ServiceChange) bool { return c.Name == name && c.Spec != nil })
		switch {
		case i >= 0:
			changes[i] = creation
		case slices.Contains(v.rollout.Unchanged, name):
			changes = append(changes, creation)
		}
	}
	return changes
}

// judgeData returns the verdict on the way from a changed service, which must exist, to an earlier spec. to may be nil.
func (v *View) judgeData(c *cluster.ServiceChange, to *swarm.ServiceSpec) datasafety.Verdict {
	s := v.services[c.Name]
	inForce := s.SpecInForce()
	if inForce == nil || (to != nil && cluster.SameTemplateButForRestarts(inForce, to)) {
		return datasafety.Verdict{}
	}

	// In the mode swarm no node scans a volume, so any new template counts.
	if !cluster.IsComposeMode(c.Spec.Labels) {
		return datasafety.Verdict{KeepsNewProgram: len(template.WrittenVolumes(inForce)) > 0}
	}

	isPermanent := func(f cluster.Finding) bool { return f.Kind.IsPermanent() }
	return datasafety.Judge(v.snap, datasafety.Case{
		Stack:       v.stack,
		Service:     s,
		To:          to,
		CannotStart: slices.ContainsFunc(v.listCauses(s), isPermanent),
	})
}

// isWorkingReaderOfNewData reports whether a changed service, which must exist, has not failed, and reads data that
// stays with its writer. A reader that has failed goes back, because its earlier code may still work.
func (v *View) isWorkingReaderOfNewData(c *cluster.ServiceChange) bool {
	if !cluster.IsComposeMode(c.Spec.Labels) || v.verdicts[c.Name].State == status.Failed {
		return false
	}

	revert := datasafety.Case{Stack: v.stack, Service: v.services[c.Name], To: c.Before}
	return datasafety.ReadsChangedData(v.snap, revert)
}

// conflictsWithPruned reports whether a changed service, which must exist, has taken a volume or a port of a pruned
// service.
func (v *View) conflictsWithPruned(c, pruned *cluster.ServiceChange) bool {
	return TakesVolume(c.Before, c.Spec, pruned.Before) || competes(&v.services[c.Name].Spec, pruned.Before)
}

// judgeSuccessors returns the verdicts that keep services on the volumes of pruned ones, as when a database is renamed
// and upgraded at once. The pruned program may no longer read those files.
func (v *View) judgeSuccessors(changes, pruned []*cluster.ServiceChange) map[*cluster.ServiceChange]datasafety.Verdict {
	successors := map[*cluster.ServiceChange]datasafety.Verdict{}
	for _, c := range changes {
		if c.Spec == nil || v.services[c.Name] == nil || !cluster.IsComposeMode(c.Spec.Labels) {
			continue
		}

		for _, p := range pruned {
			if !TakesVolume(c.Before, c.Spec, p.Before) {
				continue
			}
			if verdict := v.judgeData(c, p.Before); verdict.KeepsNewProgram {
				successors[c] = verdict
			}
		}
	}
	return successors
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

// ListMigrated names the services whose migrations have succeeded in this rollout.
func (v *View) ListMigrated() (names []string) {
	hasSucceeded := func(t *cluster.Task) bool {
		return t.SpecVersion > v.rollout.BaseIndex && t.Status.State == swarm.TaskStateComplete
	}
	isSuccessfulHook := func(t *cluster.Task) bool { return t.IsHook() && hasSucceeded(t) }

	for _, c := range v.rollout.Changes {
		ranHook := slices.ContainsFunc(slices.Collect(v.snap.SideTasks(c.ID)), isSuccessfulHook)
		ranItself := c.IsAwaited && slices.ContainsFunc(v.tasksOf(c.Name), hasSucceeded)
		if ranHook || ranItself {
			names = append(names, c.Name)
		}
	}
	return names
}
