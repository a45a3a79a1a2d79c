package service

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// trackGap opens the service's planned gap if the plan takes its last ready task away, for whatever reason, or starts
// another version while no task is ready. It closes the gap when a task is ready again or the time is up. It must be
// the last step of a plan.
//
// A task that crashes, or whose node goes down, stops being ready before any plan sees it, and so opens no gap.
func (b *planBuilder) trackGap() {
	open := b.stored.Gap
	if !open.IsOpen() && len(b.plan.Groups) == 0 {
		return
	}

	stopGroup, staysReady := b.findLastStop()
	isWanted := intent.Order(b.snap, b.stored).Effects().Visitors != intent.VisitorsFail && !b.isAsleep()
	next := cluster.NewGap(&b.stored.Spec, b.env.Now)
	if !isWanted || staysReady || !next.IsOpen() {
		b.closeGap()
		return
	}

	// The time that a task takes to stop does not count, or the next one would have less than the timeout to start.
	started := b.listStartedTasks()
	hasStopEnded := open.Length > next.Length && !slices.ContainsFunc(started, isTakenOutOfService)

	switch group := max(stopGroup, b.findStartOfOtherVersion()); {
	case group >= 0:
		// Nodes must learn of the gap together with the loss of the backend, so the two share a group.
		b.setGap(next.Extend(findLongestStop(started)), group)
	case !open.Covers(b.env.Now):
		b.closeGap()
	case hasStopEnded, b.awaitsVerdictOnPort(started):
		b.addGroup("the gap starts again")
		b.setGap(next, len(b.plan.Groups)-1)
	default:
		b.replanAt(open.End())
	}
}

func (b *planBuilder) closeGap() {
	if b.stored.Gap.IsOpen() {
		b.addGroup("the gap is over")
		b.setGap(gap.Gap{}, len(b.plan.Groups)-1)
	}
}

// awaitsVerdictOnPort reports whether the open gap is about to end while a starting task is still called at a port that
// it has left. Only connections that wait show the rollout that the move is a mistake. The task is starting for at most
// [cluster.PortPatience], which bounds the wait.
func (b *planBuilder) awaitsVerdictOnPort(started []*cluster.Task) bool {
	isCalled := func(t *cluster.Task) bool {
		return t.Startup.IsCalled && t.WantsToRun() && t.Status.State == swarm.TaskStateStarting
	}
	if !slices.ContainsFunc(started, isCalled) {
		return false
	}

	// Nodes end a gap by themselves, so the next one must reach them before that.
	renewAt := b.stored.Gap.End().Add(-b.stored.Gap.Length / 4)
	if b.env.Now.Before(renewAt) {
		b.replanAt(renewAt)
		return false
	}
	return true
}

// listStartedTasks returns the service's tasks whose programs may be running.
func (b *planBuilder) listStartedTasks() (started []*cluster.Task) {
	for t := range b.snap.TasksByService(b.svc.ID) {
		if t.HasStarted() && b.snap.MayBeRunning(t) {
			started = append(started, t)
		}
	}
	return started
}

func findLongestStop(tasks []*cluster.Task) (longest time.Duration) {
	for _, t := range tasks {
		longest = max(longest, reconcile.LongestStop(t))
	}
	return longest
}

// findStartOfOtherVersion returns the index of the group that creates the first task of another spec than the one that
// has started last, as a rollback does, or -1. A service that has never had clients gets -1 too.
func (b *planBuilder) findStartOfOtherVersion() int {
	group := slices.IndexFunc(b.plan.Groups, func(g store.Group) bool {
		return slices.ContainsFunc(g.Changes, func(c store.Change) bool {
			t, isTask := c.Value.(*cluster.Task)
			if !isTask || t.IsSide() || t.Attempt > 0 {
				return false
			}

			_, exists := store.Get[*cluster.Task](b.snap, t.ID)
			return !exists
		})
	})
	if group < 0 {
		return -1
	}

	var newest *cluster.Task
	hadClients := false
	for t := range b.snap.TasksByService(b.svc.ID) {
		hadClients = hadClients || (!t.RunningAt.IsZero() && b.hasClients(t))
		if t.HasStarted() && (newest == nil || t.CreatedAt.After(newest.CreatedAt)) {
			newest = t
		}
	}

	followsRestore := newest == nil && b.stored.Gap.IsOpen() // which has removed all earlier tasks
	if followsRestore || (hadClients && !newest.MatchesService(b.svc)) {
		return group
	}
	return -1
}

// hasClients reports whether connections can arrive at the task.
func (b *planBuilder) hasClients(t *cluster.Task) bool { return b.usesMesh || t.HasListener() }

// findLastStop returns the index of the last group of the plan that stops a ready task which has clients, or -1.
// staysReady reports whether a ready task remains after the plan.
func (b *planBuilder) findLastStop() (group int, staysReady bool) {
	stoppedBy := map[string]int{}
	for i, g := range b.plan.Groups {
		for _, c := range g.Changes {
			if t, isTask := c.Value.(*cluster.Task); isTask && isTakenOutOfService(t) {
				stoppedBy[t.ID] = i
			}
		}
	}

	group = -1
	for t := range b.snap.TasksByService(b.svc.ID) {
		if !b.isReady(t) {
			continue
		}

		i, isStopped := stoppedBy[t.ID]
		if !isStopped {
			return -1, true
		}
		if b.hasClients(t) {
			group = max(group, i)
		}
	}
	return group, false
}

// isTakenOutOfService reports whether the task is being stopped, even if it still serves meanwhile.
func isTakenOutOfService(t *cluster.Task) bool { return !t.WantsToRun() || t.Traffic != 0 }

// isReady reports whether the nodes send new connections to the task, and will go on doing so.
func (b *planBuilder) isReady(t *cluster.Task) bool {
	if isTakenOutOfService(t) || t.Status.State != swarm.TaskStateRunning {
		return false
	}

	n, ok := b.snap.Node(t.NodeID)
	return ok && !n.IsDownFor(t.ID)
}

// setGap adds the write of the service's gap to a group of the plan. If another group writes the service, the two
// would conflict, so they become one.
func (b *planBuilder) setGap(g gap.Gap, group int) {
	if g.IsOpen() {
		b.replanAt(g.End())
	}

	groups := b.plan.Groups
	for i := range groups {
		j := slices.IndexFunc(groups[i].Changes, func(c store.Change) bool { return c.Kind == cluster.KindService })
		if j < 0 {
			continue
		}

		groups[i].Changes[j].Value.(*cluster.Service).Gap = g // the plan's own copy
		if i != group {
			first, last := min(i, group), max(i, group)
			groups[last].Changes = slices.Concat(groups[first].Changes, groups[last].Changes)
			b.plan.Groups = slices.Delete(groups, first, first+1)
		}
		return
	}

	svc := cluster.ShallowCopy(b.stored)
	svc.Gap = g
	groups[group].Changes = append(groups[group].Changes, store.PutState(svc))
}
