package rollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/monitor/status"
)

// The services of one seeded volume have one copy of their code, so they go back together or stay together. If one must
// stay, all do: the others' next tasks would bring the earlier code onto data that it may not read.

// bindToStayingServices finds the services that a plan takes back although they share a seeded volume with a service
// that stays. It adds their names to bound, each with an explanation, and reports whether it has added any.
func (v *View) bindToStayingServices(plan UndoPlan, bound map[string]string) (hasAdded bool) {
	for _, back := range plan.Changes {
		s := v.services[back.Name]
		if s == nil || back.Spec == nil || s.SpecInForce() == nil || bound[back.Name] != "" {
			continue
		}

		own := &s.SpecInForce().TaskTemplate
		for _, name := range plan.Stayed {
			kept := &v.services[name].Spec.TaskTemplate
			volume := datasafety.FindContestedVolume(&back.Spec.TaskTemplate, kept)
			if volume != "" && datasafety.AgreeOnVolume(own, kept, volume) {
				bound[back.Name] = fmt.Sprintf("%s stays with %s, because both have their files in the volume %s.",
					back.Name, name, volume)
				hasAdded = true
				break
			}
		}
	}
	return hasAdded
}

// bringFilesBack completes a plan for the services that keep their old tasks, but whose seeded volumes have the files
// of the failed revision, as after a migration. They get new tasks, which bring the earlier files back. Where that
// cannot be for a service that the rollout has not reached, the plan says so.
func (v *View) bringFilesBack(t *Failure, plan *UndoPlan) {
	goingBack := slices.Clone(plan.Changes)
	for _, back := range goingBack {
		back.Repeats = t.GoesBack && v.keepsTaskOnNewFiles(t, plan, back)
	}

	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if s == nil || c.Spec == nil || c.Progress != cluster.ChangeWaits || c.Before != nil || c.IsAwaited {
			continue
		}

		volume := datasafety.FindReseededVolume(v.snap, s)
		hasSeed := func(back *cluster.ServiceChange) bool {
			return back.Spec != nil && datasafety.AgreeOnVolume(&back.Spec.TaskTemplate, &s.Spec.TaskTemplate, volume)
		}

		switch {
		case volume == "", slices.ContainsFunc(goingBack, hasSeed):
		case t.GoesBack && CanRefill(v.snap, s) && !v.needsNewFiles(t, plan, s):
			restart := &cluster.ServiceChange{Name: c.Name, ID: s.ID, Spec: cluster.CloneSpec(&s.Spec)}
			restart.Repeats = true
			plan.Changes = append(plan.Changes, restart)
		case len(v.FindOutdatedFiles(t, plan.Stayed)[c.Name]) > 0:
			plan.Obstacles = append(plan.Obstacles,
				fmt.Sprintf("%s was not updated, but the volume %s keeps the new files.", c.Name, volume))
		default:
			plan.Obstacles = append(plan.Obstacles, fmt.Sprintf("%s was not updated, but the volume %s has the new "+
				"files. Its next task brings the earlier ones back, for all services.", c.Name, volume))
		}
	}

	v.endRetries(t, plan)
}

// FindOutdatedFiles returns the [cluster.Outcome.OutdatedFiles] after a failure. A service that stays keeps its files,
// also against a service that the rollout has not reached. All else is as before the revision.
func (v *View) FindOutdatedFiles(t *Failure, stayed []string) cluster.OutdatedFiles {
	outcomes, latest := v.stack.Outcomes, v.stack.Latest()
	if !t.GoesBack || latest.WasLive || len(outcomes) < 2 {
		return latest.OutdatedFiles
	}

	outdated := maps.Clone(outcomes[len(outcomes)-2].OutdatedFiles)
	var newer []cluster.FolderDelivery
	for _, name := range stayed {
		if s := v.services[name]; s != nil {
			delete(outdated, name)
			newer = append(newer, cluster.ListDeliveries(&s.Spec.TaskTemplate)...)
		}
	}

	for name, s := range v.services {
		if c := v.changes[name]; c == nil || (c.Progress == cluster.ChangeWaits && c.Before == nil) {
			outdated = outdated.With(&s.Spec, newer)
		}
	}
	return outdated
}

// keepsTaskOnNewFiles reports whether a service would go back to a task that has kept running while a failed task or
// hook has filled its seeded volume, and may be restarted for that.
func (v *View) keepsTaskOnNewFiles(t *Failure, plan *UndoPlan, back *cluster.ServiceChange) bool {
	s := v.services[back.Name]
	if s == nil || back.Spec == nil || !CanRefill(v.snap, s) {
		return false
	}

	earlier := cluster.ShallowCopy(s)
	earlier.Spec = *back.Spec
	volume := datasafety.FindReseededVolume(v.snap, earlier)
	survives := func(task *cluster.Task) bool {
		return status.IsRunning(v.snap, task) && datasafety.AgreeOnVolume(&task.Spec, &back.Spec.TaskTemplate, volume)
	}

	tasks := slices.Collect(v.snap.TasksByService(s.ID))
	return volume != "" && slices.ContainsFunc(tasks, survives) && !v.needsNewFiles(t, plan, earlier)
}

// CanRefill reports whether a restart of a service does no more than replace its running tasks, and so brings its own
// files into its seeded volumes. That of a job would be another run.
func CanRefill(snap *store.Snapshot, s *cluster.Service) bool {
	isRunning := func(t *cluster.Task) bool { return status.IsRunning(snap, t) }
	return !cluster.IsJob(&s.Spec) && slices.ContainsFunc(slices.Collect(snap.TasksByService(s.ID)), isRunning)
}

// needsNewFiles reports whether the earlier files of s would reach a service that stays, or a migration that is under
// way.
func (v *View) needsNewFiles(t *Failure, plan *UndoPlan, s *cluster.Service) bool {
	return slices.ContainsFunc(v.rollout.Changes, func(c *cluster.ServiceChange) bool {
		other := v.services[c.Name]
		if other == nil || datasafety.FindContestedVolume(&s.Spec.TaskTemplate, &other.Spec.TaskTemplate) == "" {
			return false
		}

		isMigrating := c.IsAwaited && c.Name != t.Service && slices.ContainsFunc(v.tasksOf(c.Name), v.snap.MayBeRunning)
		return isMigrating || slices.Contains(plan.Stayed, c.Name)
	})
}

// RetriesWithItsFiles reports whether a service starts again after a failure, and then fills a seeded volume.
func RetriesWithItsFiles(spec *swarm.ServiceSpec) bool {
	policy := spec.TaskTemplate.RestartPolicy
	restarts := policy == nil || policy.Condition != swarm.RestartPolicyConditionNone
	return restarts && len(cluster.ListDeliveries(&spec.TaskTemplate)) > 0
}

// endRetries leaves a failed migration without tasks if it would start again, and bring the new files back each time.
func (v *View) endRetries(t *Failure, plan *UndoPlan) {
	c, s := v.changes[t.Service], v.services[t.Service]
	if c == nil || s == nil || !c.IsAwaited || TaskCount(&s.Spec) == nil || !RetriesWithItsFiles(&s.Spec) {
		return
	}

	isChanged := func(back *cluster.ServiceChange) bool { return back.Name == c.Name }
	hasOtherFiles := func(back *cluster.ServiceChange) bool {
		return back.Spec != nil && datasafety.FindContestedVolume(&back.Spec.TaskTemplate, &s.Spec.TaskTemplate) != ""
	}
	if slices.ContainsFunc(plan.Changes, isChanged) || !slices.ContainsFunc(plan.Changes, hasOtherFiles) {
		return
	}

	idle := cluster.CloneSpec(&s.Spec)
	*TaskCount(idle) = 0
	plan.Changes = slices.Insert(plan.Changes, 0, &cluster.ServiceChange{Name: c.Name, ID: s.ID, Spec: idle})
}
