package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// taskCause is a task's finding without the names of the task and its node.
type taskCause struct {
	text                  string
	isOutdated, isOverdue bool
}

// hasOwnCause reports whether the task's node has said why the task does not work. How it was stopped says nothing
// about that.
func hasOwnCause(t *cluster.Task) bool {
	return t.Finding != nil && t.Finding.Kind != cluster.FindingKilled
}

// checkSlot adds why a slot has no task that serves, or why its next task does not take over.
func (d *diagnosis) checkSlot(slot Slot) {
	newest, running := slot[0], slot.FindRunning(d.snap)
	if isPausedByUser(running) {
		name := TaskName(d.snap, running)
		message := fmt.Sprintf("%s is paused: run 'shoal unpause %s'", name, name)
		d.addForTask(running, cluster.Finding{Kind: cluster.FindingPaused, Message: message})
	}
	if running != nil && !d.starts.hasYetToListen(running) {
		d.checkSockets(running)
	}

	// After a rollback, the failed task may remain the slot's newest for months.
	isAbandoned := running != nil && running.MatchesService(d.service) && !newest.MatchesService(d.service)

	switch {
	case isAbandoned: // checkRolledBackTasks reports it while it matters
	case running == newest:
		// A task that keeps crashing also runs now and then.
		failures := countSince(slot, d.now.Add(-RecentTime), HasFailed)
		isYoung := d.now.Sub(running.RunningAt) < MonitorPeriod(&d.service.Service)
		if failures.Count >= ForPeople.Exits || (isYoung && failures.Count > 0) {
			d.addForTask(failures.Last, d.explainTask(failures.Last))
		}
	case newest.IsCanary() && !d.service.InCanaryPhase(): // its canary phase is over
	case slot.isExcused(d.snap, d.service, d.now):
	case hasOwnCause(newest) && !d.starts.hasEarlyFinding(newest):
		d.addForTask(newest, *newest.Finding)
	case slot.isStuck(d.snap, d.starts, ForPeople.Start):
		cause := slot.FindCause()
		isMerelyStopped := cause.Status.State == swarm.TaskStateShutdown && running != nil
		if !isMerelyStopped {
			d.addForTask(cause, d.explainTask(cause))
		}
	}
}

// checkRolledBackTasks adds how the tasks of an update have failed, during its rollback and for a while afterwards.
func (d *diagnosis) checkRolledBackTasks(slots []Slot) {
	isRollback := HasUpdateState(&d.service.Service,
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
	if !isRollback || d.now.Sub(d.service.UpdatedAt) > RollbackMemory {
		return
	}

	others := slices.DeleteFunc(slices.Concat(slots...), func(t *cluster.Task) bool {
		return t.MatchesService(d.service)
	})
	slices.SortFunc(others, NewestFirst)

	// An update whose migration failed has made no replica, so the replicas before it belong to earlier updates.
	for hook := range d.snap.SideTasks(d.service.ID) {
		if hook.IsHook() {
			others = slices.DeleteFunc(others, func(t *cluster.Task) bool { return t.SpecVersion < hook.SpecVersion })
		}
	}

	for _, t := range others {
		if t.SpecVersion != others[0].SpecVersion { // the history also has the tasks of earlier updates
			break
		}

		f := d.findMissedPort(t)
		if hasOwnCause(t) || HasFailed(t) || HasExited(&d.service.Service, t.Task) {
			f = new(d.explainTask(t))
		}
		if f != nil {
			f.WasRolledBack = true
			d.addForTask(t, *f)
		}
	}
}

// addForTask adds a finding about a task, unless another task has the same.
func (d *diagnosis) addForTask(t *cluster.Task, f cluster.Finding) {
	f.TaskID, f.IsOutdated = t.ID, !t.MatchesService(d.service)
	f.IsOverdue = f.IsOverdue && !t.IsUnhealthy() // clients take it for a start that may be a migration

	cause := taskCause{f.Message, f.IsOutdated, f.IsOverdue}
	if f.Kind == cluster.FindingExit || f.Kind == cluster.FindingWaiting { // these messages name the task
		cause.text = string(t.Status.State) + t.Status.Err
	}
	if d.causes[cause] {
		return
	}

	if d.causes == nil {
		d.causes = map[taskCause]bool{}
	}
	d.causes[cause] = true
	d.findings = append(d.findings, f)
}

// isLeftDown reports whether a failed task has got no successor because its service has no restart policy.
func (d *diagnosis) isLeftDown(t *cluster.Task) bool {
	if t.WantsToRun() || !d.snap.StackOf(d.service).MayBeOneOff(&d.service.Spec) {
		return false
	}

	isLater := func(other *cluster.Task) bool { return other.CreatedAt.After(t.CreatedAt) }
	return t.Status.State == swarm.TaskStateFailed &&
		!slices.ContainsFunc(slices.Collect(d.snap.TasksByService(d.service.ID)), isLater)
}

// explainTask returns how a task has ended, or why it does not run.
func (d *diagnosis) explainTask(t *cluster.Task) cluster.Finding {
	f := cluster.Finding{Kind: cluster.FindingWaiting, Message: DescribeTask(d.snap, t)}
	switch {
	case hasOwnCause(t):
		return *t.Finding
	case t.Status.State == swarm.TaskStateComplete:
		f.Kind = cluster.FindingExit
		f.Message += "; " + adviseOnCleanExit(d.service)
	case t.Ended():
		f.Kind = cluster.FindingExit
		if d.isLeftDown(t) {
			f.Message += "; as in Compose, it is not restarted without 'restart: unless-stopped'"
		}
	case isOnDownNode(d.snap, t):
		f.Kind = cluster.FindingNodeDown
	case t.Status.State == swarm.TaskStatePending && t.Status.Err != "":
		f.Kind = cluster.FindingScheduling
		if mismatch := d.describePlatformMismatch(&t.Spec); mismatch != "" {
			f.Kind, f.Message = cluster.FindingPlatform, mismatch
		}
	}
	return f
}

// describePlatformMismatch names the platforms of the image and of the nodes if they have none in common, or returns
// "". A node that is down counts too, since it may come back.
func (d *diagnosis) describePlatformMismatch(spec *swarm.TaskSpec) string {
	if d.nodePlatforms == nil {
		d.nodePlatforms = d.snap.NodePlatforms()
	}

	image := d.snap.TaskPlatforms(spec)
	fits := func(node swarm.Platform) bool { return cluster.SupportsPlatform(image, node) }
	if len(d.nodePlatforms) == 0 || slices.ContainsFunc(d.nodePlatforms, fits) {
		return ""
	}

	return fmt.Sprintf("has an image for %s, but the nodes run %s: build or choose an image for their platform",
		listPlatforms(image), listPlatforms(d.nodePlatforms))
}

func listPlatforms(platforms []swarm.Platform) string {
	var names []string
	for _, p := range platforms {
		if p.OS != "unknown" { // a registry lists an image's attestations under this platform
			names = append(names, cluster.DescribePlatform(p))
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}
