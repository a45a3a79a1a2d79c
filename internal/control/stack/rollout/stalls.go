package rollout

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/monitor/status"
)

// A deploy changes a service once its dependencies are up, and leaves a finished job alone. Compose starts both as soon
// as a dependency with the condition service_started has started, and some files rely on that: a store may be unhealthy
// until a job has unsealed it. So a rollout follows Compose for as long as a dependency has a stalled task, which is
// one that fails its health check or lacks a published port, and has stopped working toward that.

const (
	// longStall is how long a task must have been starting before the rollout does something that may be needless or
	// harmful. For other actions it is enough that the task is idle. Visitors wait for 30 seconds.
	longStall = 15 * time.Second
	// silentStall is the same for a task without a listener. It ends before an idle task fails its revision.
	silentStall = 40 * time.Second
	// probeTime is how long a health check takes to notice a job's work. Nodes probe a new task every five seconds.
	probeTime = 6 * time.Second
)

// stall is a task that a dependent service may have to help.
type stall struct {
	task *cluster.Task
	// since is when the task was let start. Its node reports no such time in swarm time.
	since time.Time
}

// findStall returns the service's stalled task that has started last, or nil.
func (v *View) findStall(s *cluster.Service) (last *stall) {
	for t := range v.snap.TasksByService(s.ID) {
		if status.IsRunning(v.snap, t) { // nothing is down, and a job would reach this task
			return nil
		}

		// A database that replays its log fails its check too, but is busy, or within its start_period.
		if t.Finding == nil || !t.Startup.IsResting || !readiness.IsStarting(t) || !t.MatchesService(s) {
			continue
		}

		// A program that listens only for its key is reported for its port, and not for its health check.
		isUnhealthy := t.Finding.Kind == cluster.FindingHealthCheck ||
			(t.Finding.Kind == cluster.FindingWrongPort && cluster.HasHealthCheck(&s.Spec))
		if (isUnhealthy || v.awaitsPublishedPort(s, t)) && (last == nil || t.UpdatedAt.After(last.since)) {
			last = &stall{task: t, since: t.UpdatedAt}
		}
	}

	if last == nil || !v.hadTimeToStart(s, cluster.RestTime) { // it may be waiting for another service
		return nil
	}
	return last
}

// awaitsPublishedPort reports whether a task with a finding has yet to open a published port that has worked before.
func (v *View) awaitsPublishedPort(s *cluster.Service, t *cluster.Task) bool {
	lacksPort := t.Finding.Kind == cluster.FindingNotListening || t.Finding.Kind == cluster.FindingWrongPort
	if !lacksPort || len(cluster.PublishedTargets(&s.Spec)) == 0 {
		return false
	}

	// A new version that listens in a new place has probably moved its port, which no job fixes.
	return v.isGoingBack() || (len(t.AwaitedPorts) > 0 && !readiness.ListensElsewhere(v.snap, t))
}

func (v *View) isGoingBack() bool { return v.rollout.IsRollback || len(v.rollout.Undo) > 0 }

// hasLasted reports whether a stall is reason enough to act. A task that does not listen is likelier to be slow than to
// wait for a request.
func (v *View) hasLasted(st *stall, isRisky bool) bool {
	if !st.task.HasListener() {
		return !isRisky && v.hasPassed(st.since.Add(silentStall))
	}
	return !isRisky || v.hasPassed(st.since.Add(longStall))
}

// findStalledDependency returns a stall beside which Compose would start a service with this spec now, or nil. That
// takes the condition service_started, directly or through jobs, and all other conditions must be met. known holds the
// results for those jobs.
func (v *View) findStalledDependency(spec *swarm.ServiceSpec, known map[string]*stall) (found *stall) {
	if st, ok := known[spec.Name]; ok {
		return st
	}
	known[spec.Name] = nil

	dependent := &cluster.Service{Service: swarm.Service{Spec: *spec}}
	for _, d := range dependent.Dependencies() {
		target, exists := v.snap.ResolveDependency(dependent, d)
		if !exists || v.awaitsChange(target.Spec.Name) || depends.BlocksDependents(target) {
			return nil
		}

		var st *stall
		switch {
		case d.Condition == cluster.ServiceStarted:
			st = v.findStall(target)
		case d.MustComplete():
			st = v.findStalledDependency(&target.Spec, known)
		}

		isMet := depends.Satisfies(v.snap, target, d.Condition, true)
		switch {
		case d.Condition == cluster.ServiceStarted && st != nil: // its other replicas wait for this one
		case !isMet, st != nil && !v.hasRunSince(target.Spec.Name, st.since):
			return nil
		}
		found = cmp.Or(found, st)
	}

	known[spec.Name] = found
	return found
}

// awaitsChange reports whether the rollout has yet to give a service its spec, or to remove it.
func (v *View) awaitsChange(name string) bool {
	return slices.ContainsFunc(v.work(), func(c *cluster.ServiceChange) bool {
		return c.Name == name && c.Progress != cluster.ChangeMade
	})
}

// hasRunSince reports whether a task with the service's spec has begun its work at that time or later.
func (v *View) hasRunSince(name string, since time.Time) bool {
	return slices.ContainsFunc(v.tasksOf(name), func(t *cluster.Task) bool {
		return !cmp.Or(t.RunningAt, t.EndedAt).Before(since) // a short task is never reported as running
	})
}

// mayEndStall reports whether a change goes ahead of its turn, because a stalled dependency may be waiting for it.
func (v *View) mayEndStall(c *cluster.ServiceChange) bool {
	if c.HasHooks || c.HasCanaries {
		return false
	}
	st := v.findStalledDependency(c.Spec, map[string]*stall{})
	if st == nil {
		return false
	}

	// New code must not start before its migrations have succeeded, or its canaries have passed.
	isOfEarlierStage := func(other *cluster.ServiceChange) bool {
		return other != c && (v.hasOpenMigrations(other) || v.hasOpenCanaries(other)) &&
			sharesCode(c.Spec, other.Spec, st)
	}
	if v.findEarlierStage(c) != "" && slices.ContainsFunc(v.rollout.Changes, isOfEarlierStage) {
		return false
	}

	// The stall may be that of a bad release, so a server is replaced only if the stalled task calls it.
	if !v.isServer(c) {
		// A job that follows each release, or a new worker with the release's code, must not run for a bad release.
		isUnneeded := c.ID != "" && v.services[c.Name] != nil && v.hasDoneWithout(c.Name, st)
		isBuilt := cluster.IsSwarmImage(cluster.ImageOf(c.Spec))
		hasItsCode := c.ID == "" && isBuilt && cluster.IsSwarmImage(st.task.Spec.ContainerSpec.Image)
		return !isUnneeded && !hasItsCode && v.hasLasted(st, false)
	}
	shortName := strings.TrimPrefix(c.Name, v.stack.ID+"_")
	return callsHost(st.task.Spec.ContainerSpec, shortName) && v.hasLasted(st, true)
}

// isServer reports whether a change would replace a running task, or open a port or a route.
func (v *View) isServer(c *cluster.ServiceChange) bool {
	if c.IsAwaited || cluster.IsJob(c.Spec) {
		return false
	}

	isRunning := func(t *cluster.Task) bool { return status.IsRunning(v.snap, t) }
	return cluster.MustKeepRunning(c.Spec) ||
		(c.ID != "" && slices.ContainsFunc(slices.Collect(v.snap.TasksByService(c.ID)), isRunning))
}

// callsHost reports whether a container's settings have a URL with that host, or the host with a port. The bare name
// would not do: a service "app" often depends on a database with POSTGRES_DB=app.
func callsHost(c *swarm.ContainerSpec, host string) bool {
	check := cmp.Or(c.Healthcheck, &container.HealthConfig{})
	text := strings.Join(slices.Concat(check.Test, c.Command, c.Args, c.Env), " ")

	host = regexp.QuoteMeta(host)
	return regexp.MustCompile(`(//|@)` + host + `([:/\s"']|$)|(^|[\s"'=,])` + host + `[: ]\d{2,5}\b`).MatchString(text)
}

// sharesCode reports whether a job seems to run the same application as another service. A job with the image of the
// stalled task is rather that program's client, like the command that unseals a store.
func sharesCode(job, other *swarm.ServiceSpec, st *stall) bool {
	image, otherImage := cluster.ImageOf(job), cluster.ImageOf(other)
	isClient := cluster.Repository(image) == cluster.Repository(st.task.Spec.ContainerSpec.Image) &&
		!status.RestartsAlways(&swarm.Service{Spec: *job})
	areBuilt := cluster.IsSwarmImage(image) && cluster.IsSwarmImage(otherImage)
	return !isClient && (areBuilt || cluster.Repository(image) == cluster.Repository(otherImage))
}

// Reruns returns the updates that run finished jobs again, because a dependency has stalled since their last run. They
// are no part of the revision. A job runs at most once for each stalled task.
func (v *View) Reruns() (reruns []*cluster.ServiceChange) {
	if activity := v.Activity(); activity != ChangingServices && activity != Undoing {
		return nil
	}

	known := map[string]*stall{}
	for _, name := range slices.Sorted(maps.Keys(v.services)) {
		s := v.services[name]
		mayFinish := !status.RestartsAlways(&s.Service) && !cluster.MustKeepRunning(&s.Spec) &&
			!cluster.Scheduled(&s.Spec)
		isChanging := s.KeepsPrevious() || v.awaitsChange(name)
		if !mayFinish || isChanging || !cluster.IsComposeMode(s.Spec.Labels) {
			continue
		}

		if st := v.findStalledDependency(&s.Spec, known); st != nil {
			if spec := v.planRerun(s, st); spec != nil {
				reruns = append(reruns, &cluster.ServiceChange{Name: name, ID: s.ID, Spec: spec})
			}
		}
	}
	return reruns
}

// planRerun returns the spec with which a job runs again for a stall, or nil if it does not, or not yet.
func (v *View) planRerun(s *cluster.Service, st *stall) *swarm.ServiceSpec {
	name, spec := s.Spec.Name, cluster.CloneSpec(&s.Spec)
	count := TaskCount(spec)
	isLeftOut := count != nil && *count == 0
	if isLeftOut {
		*count = v.findCountBeforeRollback(name)
	}
	mayHelp := v.hasFinishedBefore(name, st) && !v.hasDoneWithout(name, st)
	if (isLeftOut && *count == 0) || (!isLeftOut && !mayHelp) {
		return nil
	}

	// In a rollback, the job may be a migration that meets newer tables, or a seed whose rows have been restored.
	awaiters := v.listAwaiters(name)
	isGoingBack := v.isGoingBack()
	isRisky := isGoingBack && (len(awaiters) > 0 || v.rollout.Restore != nil)
	isMigration := slices.ContainsFunc(awaiters, func(a *cluster.Service) bool { return sharesCode(spec, &a.Spec, st) })
	if (isGoingBack && isMigration) || !v.hasLasted(st, isRisky) {
		return nil
	}

	// The undo leaves an awaited job its new spec, which is of no use if that is what has failed.
	c := v.changes[name]
	if len(v.rollout.Undo) > 0 && c != nil && c.IsAwaited && c.Before != nil && v.stack.Latest().Service == name {
		spec = cluster.CloneSpec(c.Before)
		spec.TaskTemplate.ForceUpdate = s.Spec.TaskTemplate.ForceUpdate
	}

	cluster.RequestRestart(&spec.TaskTemplate)
	return spec
}

// hasFinishedBefore reports whether all of a job's tasks have ended, none has begun since a stall, and the health check
// has had time to notice their work.
func (v *View) hasFinishedBefore(name string, st *stall) bool {
	tasks := v.tasksOf(name)
	isOpen := func(t *cluster.Task) bool { return !t.Ended() || !v.hasPassed(t.EndedAt.Add(probeTime)) }
	return len(tasks) > 0 && !v.hasRunSince(name, st.since) && !slices.ContainsFunc(tasks, isOpen)
}

// hasDoneWithout reports whether the stalled service's last ready task became ready without a run of the job. Then the
// service does not need the job, and the stall is probably a bad release.
func (v *View) hasDoneWithout(job string, st *stall) bool {
	tasks := slices.SortedFunc(v.snap.TasksByService(st.task.ServiceID), status.NewestFirst)
	i := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return !t.RunningAt.IsZero() })
	if i < 0 {
		return false
	}

	ready, s := tasks[i], v.services[job]
	if s.CreatedAt.After(ready.RunningAt) {
		return true
	}

	// Without any run from before that moment, the job's history has been cut, and tells nothing.
	earlier := slices.DeleteFunc(slices.Collect(v.snap.TasksByService(s.ID)), func(run *cluster.Task) bool {
		return run.CreatedAt.After(ready.RunningAt)
	})
	ranDuringStart := func(run *cluster.Task) bool { return !run.Ended() || !run.EndedAt.Before(ready.CreatedAt) }
	return len(earlier) > 0 && !slices.ContainsFunc(earlier, ranDuringStart)
}

// listAwaiters returns the services that wait for the completion of the named one.
func (v *View) listAwaiters(name string) (awaiters []*cluster.Service) {
	for _, s := range v.services {
		isAwaited := func(d cluster.Dependency) bool {
			return d.MustComplete() && slices.Contains(d.CandidateNames(s.Spec.Labels), name)
		}
		if slices.ContainsFunc(s.Dependencies(), isAwaited) {
			awaiters = append(awaiters, s)
		}
	}
	return awaiters
}

// findCountBeforeRollback returns the replicas that this rollback or restore has taken from a job so that it does not
// run, or 0. The rollback's own revision lacks them too, so the count is that of the last revision which has one.
func (v *View) findCountBeforeRollback(name string) (count uint64) {
	wasFinished := func(state cluster.StackState) bool { return slices.Contains(state.Finished, name) }
	isRestoredSeed := v.rollout.Restore != nil && slices.ContainsFunc(v.stack.States, wasFinished)
	if !v.rollout.IsRollback || (len(v.listAwaiters(name)) == 0 && !isRestoredSeed) {
		return 0
	}

	for _, config := range v.snap.Revisions(v.stack.ID) {
		revision, _ := cluster.ParseRevision(&config.Spec) // an unreadable revision has no services
		spec := revision.Services[name]
		if n := TaskCount(&spec); n != nil && *n > 0 {
			count = *n
		}
	}
	return count
}
