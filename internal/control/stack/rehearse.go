package stack

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/monitor/status"
)

// rehearse gives all services their final specs, which makes every check of a single request. It returns a rollout
// with a change for each, in the order in which they were accepted.
func (d draft) rehearse(ctx context.Context, sub *submission) (*cluster.Rollout, error) {
	who, hasPerson := roles.PersonFrom(ctx)
	author, err := control.AuthorOf(d.State(), who, sub.stack)
	if err != nil {
		return nil, err
	}

	r := sub.newRollout(author)
	if err := d.rehearseLeftovers(ctx, sub, r); err != nil {
		return nil, err
	}
	if hasPerson {
		ctx = withPruned(ctx, who, r.Changes)
	}

	for i := range sub.Services {
		if old, exists := d.State().StackService(sub.stack, sub.Services[i].Spec.Name); exists {
			postponeAdditions(ctx, d.State(), old, &sub.Services[i])
		}
	}

	all, logins := sub.specs(), map[string]string{}
	singleFiles := map[string][]string{}
	var names []string
	for _, s := range sub.Services {
		names, logins[s.Spec.Name] = append(names, s.Spec.Name), s.Login
		singleFiles[s.Spec.Name] = listMountedTargets(&s.Spec, s.SingleFiles)
	}

	whole := control.StackSpecs(d.State(), sub.stack)
	maps.Copy(whole, all)
	awaited := whole.Awaited()

	early := map[string][]string{} // see dropSettledWarnings

	// One service may free a port, or a share of a policy's total, that another was refused.
	for waiting := all.WithDependencies(names...); len(waiting) > 0; {
		var refused []string
		var firstErr error
		for _, name := range waiting {
			c := &cluster.ServiceChange{Name: name, Spec: cluster.CloneSpec(new(all[name])), Login: logins[name]}
			c.IsAwaited = awaited[name] && !sub.cause.GoesBack()
			c.SingleFiles = singleFiles[name]

			err, warned := firstErr, len(sub.out.Findings)
			if firstErr == nil || !slices.ContainsFunc(all.WithDependencies(name), strlist.Among(refused)) {
				err = d.rehearseService(ctx, sub, r, c)
			}
			if err != nil {
				refused, firstErr = append(refused, name), cmp.Or(firstErr, err)
			} else if len(sub.out.Findings) > warned {
				early[name] = d.listEdgeWarnings(ctx, name)
			}
		}

		if len(refused) == len(waiting) && !d.rehearseFreeingPorts(ctx, sub, r, refused) {
			return nil, firstErr
		}
		waiting = refused
	}

	d.dropSettledWarnings(ctx, sub, early)
	return r, nil
}

// dropSettledWarnings removes the warnings about routes that a later write of the rehearsal has made untrue, as when a
// route moves from one service to another. early holds, by service, those of its own write.
func (d draft) dropSettledWarnings(ctx context.Context, sub *submission, early map[string][]string) {
	for _, name := range slices.Sorted(maps.Keys(early)) {
		if len(early[name]) == 0 {
			continue
		}

		valid := d.listEdgeWarnings(ctx, name)
		for _, warning := range early[name] {
			i := slices.IndexFunc(sub.out.Findings, func(f shoalapi.PlanFinding) bool { return f.Text == warning })
			if i >= 0 && !slices.Contains(valid, warning) {
				sub.out.Findings = slices.Delete(sub.out.Findings, i, i+1)
			}
		}

		// The route may have another problem now.
		sub.reportEach(check.ServiceSetting, slices.DeleteFunc(valid, strlist.Among(early[name])))
	}
}

func (d draft) listEdgeWarnings(ctx context.Context, name string) []string {
	s, _ := d.State().ServiceByName(name) // the rehearsal has written it
	return control.EdgeWarnings(visible.To(ctx), d.State(), s)
}

// rehearseFreeingPorts is [executor.FreePorts] among the refused services of a submission.
func (d draft) rehearseFreeingPorts(ctx context.Context, sub *submission, r *cluster.Rollout, refused []string) bool {
	var pending []*cluster.ServiceChange
	var specs []*swarm.ServiceSpec
	all := sub.specs()
	for _, name := range refused {
		spec := new(all[name])
		pending, specs = append(pending, &cluster.ServiceChange{Name: name, Spec: spec}), append(specs, spec)
	}
	return executor.FreePorts(ctx, d.Draft, sub.stack, r, pending, specs)
}

// listMountedTargets returns those of the targets at which the spec has a mount, so that a request cannot store more.
func listMountedTargets(spec *swarm.ServiceSpec, targets []string) (mounted []string) {
	for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if slices.Contains(targets, m.Target) {
			mounted = append(mounted, m.Target)
		}
	}
	return mounted
}

// postponeAdditions leaves out the settings that this version of Shoal adds to a template, if the service would
// otherwise stay as it is. So an upgrade restarts no task of an unchanged file.
func postponeAdditions(ctx context.Context, snap *store.Snapshot, old *cluster.Service, s *shoalapi.SubmittedService) {
	if s.Plain == nil || s.Plain.ContainerSpec == nil {
		return
	}

	plain, whole := s.Spec, s.Spec.TaskTemplate
	plain.TaskTemplate = *s.Plain
	plain = *cluster.CloneSpec(&plain)

	t, c := &plain.TaskTemplate, plain.TaskTemplate.ContainerSpec
	c.Image, c.Secrets, c.Configs = whole.ContainerSpec.Image, whole.ContainerSpec.Secrets, whole.ContainerSpec.Configs
	t.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
	if t.Placement != nil && whole.Placement != nil {
		t.Placement.Platforms = whole.Placement.Platforms
	}

	if resolved, ok := control.KeepsTasks(ctx, snap, old, plain); ok {
		s.Spec = resolved
	}
}

// withPruned returns a context in which a renamed service may keep a volume that its stack shares with another.
func withPruned(ctx context.Context, who roles.Person, removals []*cluster.ServiceChange) context.Context {
	who.Pruned = nil
	for _, c := range removals {
		who.Pruned = append(who.Pruned, c.Before)
	}
	return roles.WithPerson(ctx, who)
}

// isUnrelatedToCommand reports whether the submission only prepares a one-off command that does not depend on the
// service, which may then be down. After a failed revision every service counts, or its code would become live.
func (s *submission) isUnrelatedToCommand(snap *store.Snapshot, other *cluster.Service) bool {
	needsIt := func(submitted shoalapi.SubmittedService) bool {
		return (&cluster.Service{Spec: submitted.Spec}).DependsOn(other.Spec.Name)
	}
	return s.IsForCommand && history.LoadStack(snap, s.stack).Latest().WasLive &&
		!slices.ContainsFunc(s.Services, needsIt)
}

// rehearseLeftovers deals with the stack's services that are not part of the submission.
func (d draft) rehearseLeftovers(ctx context.Context, sub *submission, r *cluster.Rollout) error {
	submitted, snap := sub.specs(), d.State()
	for _, s := range snap.StackServices(sub.stack) {
		_, isSubmitted := submitted[s.Spec.Name]
		isPruned := (sub.Prune && !slices.Contains(sub.Keep, s.Spec.Name)) || slices.Contains(sub.abandoned, s.Spec.Name)
		if !isSubmitted && !isPruned {
			sub.leftovers = append(sub.leftovers, s.Spec.Name)
		}

		switch {
		case isSubmitted:
		case isPruned:
			if err := d.RemoveService(ctx, s.ID); err != nil {
				return failedTo("remove service", s.Spec.Name, err)
			}

			sub.act("Removing service %s", s.Spec.Name)
			before := cmp.Or(rollout.SpecToRestore(s), cluster.CloneSpec(&s.Spec))
			login, _ := snap.EncodedLogins(s.ID, cluster.ImageOf(before))
			r.Changes = append(r.Changes, &cluster.ServiceChange{
				Name:    s.Spec.Name,
				ID:      s.ID,
				Before:  before,
				Login:   login,
				Returns: r.IsStaged,
			})
		case !r.IsStaged && len(submitted) > 0 && s.Spec.Labels[cluster.LabelCompatMode] != "":
			// It would bring the mode "compose" back at the next deploy.
			spec := cluster.CloneSpec(&s.Spec)
			delete(spec.Labels, cluster.LabelCompatMode)
			delete(spec.Labels, cluster.LabelEarlierRules)
			sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: *spec})
		case sub.isUnrelatedToCommand(snap, s):
		default:
			r.Unchanged = append(r.Unchanged, s.Spec.Name)
		}
	}
	return nil
}

// rehearseService makes one change, completes it with what has come of it, and adds it to r.
func (d draft) rehearseService(ctx context.Context, sub *submission, r *cluster.Rollout, c *cluster.ServiceChange) error {
	snap, action := d.State(), "create service"
	c.Spec.TaskTemplate.ForceUpdate = 0
	old, exists := snap.StackService(sub.stack, c.Name)
	if exists {
		action, c.ID = "update service", old.ID

		// Before the builds, placeholders stand for images and mounts. They are no change of an admin-only service, which
		// an operator's deploy has to leave as it is. The submission after the builds is checked in full.
		hasPlaceholders := d.Manager.IsFork() && sub.IsUnfinished
		if hasPlaceholders && !roles.ActsAsAdmin(ctx) && roles.CheckConfined(snap, &old.Spec) != nil {
			c.Spec = cluster.CloneSpec(&old.Spec)
		}

		c.Spec.TaskTemplate.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
		planRepeat(snap, c, old, sub.RunsJobs, slices.Contains(sub.Named, c.Name))
		sub.repeatMigrations(c)
		if sub.recreates(snap, old) && !cluster.IsStopped(c.Spec) {
			c.Spec.TaskTemplate.ForceUpdate++
		}

		// A service that a failed revision has not reached may have that revision's files all the same.
		isRollback := sub.cause == transition.StackRollback
		hasOtherFiles := isRollback && rollout.CanRefill(snap, old) && datasafety.FindReseededVolume(snap, old) != ""
		if hasOtherFiles || sub.restartsWithDependency(c.Spec) {
			cluster.RequestRestart(&c.Spec.TaskTemplate)
		}

		// The rollout's first move repeats a failed hook, which new replicas alone would not. It too may be refused.
		if r.IsStaged && old.HookWait != nil && old.HookWait.Failed && !reflect.DeepEqual(c.Spec.Mode, old.Spec.Mode) {
			_, _ = executor.WriteService(ctx, d.Draft, sub.stack, r, c, rollout.Interim(c.Spec, &old.Spec),
				sub.lookups[c.Name])
		}
	}

	warnings, err := executor.WriteService(ctx, d.Draft, sub.stack, r, c, *c.Spec, sub.lookups[c.Name])
	if err != nil {
		return failedTo(action, c.Name, err)
	}

	if c.ID == "" {
		sub.act("Creating service %s", c.Name)
	} else {
		sub.act("Updating service %s (id: %s)", c.Name, c.ID)
	}
	sub.reportEach(check.ServiceSetting, warnings)

	s, _ := d.State().ServiceByName(c.Name)
	if exists && !cluster.SameContainer(&old.Spec.TaskTemplate, &s.Spec.TaskTemplate) {
		sub.recreated = append(sub.recreated, c.Name)
	}

	hasReplicas := s.Spec.Mode.Replicated == nil || s.Replicas() > 0
	c.Spec = cluster.CloneSpec(&s.Spec)
	c.HasCanaries = hasReplicas && s.AwaitsPromotion()
	c.HasHooks = hasReplicas && s.HookWait != nil && !s.HookWait.Abandoned && !s.IsReverted() &&
		len(cluster.HooksOf(&s.Spec.TaskTemplate, cluster.LabelPreStart)) > 0
	r.Changes = append(r.Changes, c)
	return nil
}

// restartsWithDependency reports whether a service has `restart: true` for a dependency that gets new containers.
func (s *submission) restartsWithDependency(spec *swarm.ServiceSpec) bool {
	isRecreated := func(name string) bool { return slices.Contains(s.recreated, s.stack+"_"+name) }
	isRunning := cluster.IsComposeMode(spec.Labels) && !cluster.IsJob(spec) && !cluster.IsStopped(spec)
	return isRunning && slices.ContainsFunc(cluster.RestartsWith(spec), isRecreated)
}

// recreates reports whether the user wants new containers for a service, even if its spec stays.
func (s *submission) recreates(snap *store.Snapshot, service *cluster.Service) bool {
	switch {
	case !s.Recreates, cluster.IsJob(&service.Spec), cluster.Scheduled(&service.Spec):
		return false
	case len(s.Named) > 0:
		return slices.Contains(s.Named, service.Spec.Name)
	}
	return service.SpecInForce() == nil || !history.HasFinishedItsWork(snap, service)
}

// planRepeat makes a deploy try again what has failed in a service, and run a named service again that has ended, even
// if its spec stays.
func planRepeat(snap *store.Snapshot, c *cluster.ServiceChange, old *cluster.Service, runsJobs, isNamed bool) {
	s := new(status.FromRecords(snap, old).Service)
	if cluster.Scheduled(&s.Spec) {
		s = &old.Service // its runs are no part of a deploy
	}
	isDueAgain := isNamed && !cluster.IsStopped(c.Spec) && history.HasFinishedItsWork(snap, old)
	repeatsJob := (runsJobs || isDueAgain) && cluster.IsJob(&s.Spec)
	c.Repeats = status.UpdateFailed(s) || transition.IsRollback(old) || repeatsJob

	// Docker's deploy leaves a task that has failed for good, unless others wait for it.
	restart := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	isWanted := c.IsAwaited || !runsJobs && restart.Condition == swarm.RestartPolicyConditionNone
	hasStopped := status.HasUpdateState(s, swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused) ||
		rollout.HasAbandonedSlot(snap, old)
	needsNewTasks := isWanted && hasStopped || !c.IsAwaited && history.IsStoppedServer(snap, old)
	needsNewTasks = (needsNewTasks && !status.RestartsAlways(s)) || hasUsedUpAttempts(snap, old) || isDueAgain
	switch {
	case !needsNewTasks, cluster.IsJob(&s.Spec):
	case cluster.KeepsFiles(&old.Spec) && !c.IsAwaited && !status.UpdateFailed(&old.Service):
		// The server has only stopped, as in a reboot. Compose starts the same container again.
		cluster.RequestRestart(&c.Spec.TaskTemplate)
	default:
		c.Spec.TaskTemplate.ForceUpdate++
	}
}

// hasUsedUpAttempts reports whether a replica stays down because its restart policy has a limit, or it has none.
// Compose's `up` starts such a container again, and Docker's deploy does not.
func hasUsedUpAttempts(snap *store.Snapshot, s *cluster.Service) bool {
	restart := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	hasLimit := (restart.MaxAttempts != nil && *restart.MaxAttempts > 0) || snap.StackOf(s).MayBeOneOff(&s.Spec)
	if !hasLimit || !cluster.IsComposeMode(s.Spec.Labels) {
		return false
	}

	// A slot is judged by the task that is meant to run, which may be that of an older spec, or else by its newest.
	slots := map[string]*cluster.Task{}
	for _, t := range slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst) {
		if !t.IsSide() && (slots[t.SlotClaim()] == nil || t.WantsToRun()) {
			slots[t.SlotClaim()] = t
		}
	}

	return slices.ContainsFunc(slices.Collect(maps.Values(slots)), func(t *cluster.Task) bool {
		hasQuit := t.Status.State == swarm.TaskStateComplete && status.RestartsAlways(&s.Service)
		return t.DesiredState == swarm.TaskStateShutdown && t.MatchesService(s) && (status.HasFailed(t) || hasQuit)
	})
}

// sortOut moves the changes that leave nothing to do or to wait for from r.Changes to r.Unchanged, and returns them.
// Where the stack's last rollout did not go live, r takes over the specs to which that rollout would have gone back.
func sortOut(snap *store.Snapshot, r *cluster.Rollout, stack *cluster.Stack) (settled []*cluster.ServiceChange) {
	earlier := map[string]*cluster.ServiceChange{}
	if stack.Rollout != nil && r.IsStaged && !stack.Latest().WentBack {
		for _, c := range stack.Rollout.Changes {
			earlier[c.Name] = c
		}
	}

	r.Changes = slices.DeleteFunc(r.Changes, func(c *cluster.ServiceChange) bool {
		s, exists := store.Get[*cluster.Service](snap, c.ID)
		e := earlier[c.Name]
		if !exists || c.Spec == nil {
			return false
		}

		wasPart := e != nil && e.ID == c.ID && e.Spec != nil
		if wasPart && (e.Progress == cluster.ChangeWaits || rollout.HasTemplate(s, e.Spec)) {
			c.Before = e.Before
		}
		if c.Before != nil && cluster.IsStopped(&s.Spec) && !cluster.IsStopped(e.Spec) { // a user has stopped it since
			c.Before = cluster.CloneSpec(c.Before)
			c.Before.Mode = s.Spec.Mode
		}

		isBusy := status.IsUpdating(&s.Service) || c.IsAwaited && !depends.HasCompleted(snap, s)
		if isBusy || c.Repeats || c.Before != nil || !control.SameSpec(*c.Spec, s.Spec) {
			return false
		}

		settled, r.Unchanged = append(settled, c), append(r.Unchanged, c.Name)
		return true
	})

	if stack.Rollout != nil {
		r.Changes = slices.Concat(listOpenRemovals(snap, stack), r.Changes)
	}
	return settled
}

// listOpenRemovals returns the removals of a stack's last rollout that concern the next: those of services that may still
// be writing, and of those that return unless a revision goes live.
func listOpenRemovals(snap *store.Snapshot, stack *cluster.Stack) (open []*cluster.ServiceChange) {
	last := stack.Rollout
	for _, c := range slices.Concat(last.Changes, last.Undo) {
		if c.Spec != nil || c.Progress != cluster.ChangeMade {
			continue
		}

		c.Returns = c.Returns && stack.IsRollingOut()
		if c.Returns || slices.ContainsFunc(slices.Collect(snap.TasksByService(c.ID)), snap.MayBeRunning) {
			open = append(open, c)
		}
	}
	return open
}

// newRollout returns a rollout without changes, with the stored flags that follow from the submission's cause.
//
// A return to an earlier revision has no stages, hooks, canaries or automatic rollback: it recovers from a failure,
// and an old migration must not meet newer tables. An image update has stages in any stack, since nobody watches it.
func (s *submission) newRollout(author cluster.Author) *cluster.Rollout {
	isComposeMode := slices.ContainsFunc(s.Services, func(service shoalapi.SubmittedService) bool {
		return cluster.IsComposeMode(service.Spec.Labels)
	})

	isImageUpdate := s.cause == transition.ImageUpdate
	return &cluster.Rollout{
		Author:      author,
		IsStaged:    isImageUpdate || (s.cause.IsDeploy() && isComposeMode),
		IsRollback:  s.cause.GoesBack(),
		FollowsTags: isImageUpdate,
	}
}
