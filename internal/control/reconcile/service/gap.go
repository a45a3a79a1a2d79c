package service

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
)

// trackGap opens the service's planned gap if the plan takes its last ready task away, for whatever reason, and closes
// the gap when a task is ready again or the time is up. It must be the last step of a plan. See ADR 113.
//
// A task that crashes, or whose node goes down, stops being ready before any plan sees it, and so opens no gap.
func (b *planBuilder) trackGap() {
	open := b.stored.Gap
	if !open.IsOpen() && len(b.plan.Groups) == 0 {
		return
	}

	stopGroup, staysReady := b.findLastStop()
	isWanted := intent.Order(b.snap, b.stored).Effects().Visitors != intent.VisitorsFail && !b.isAsleep()

	switch next := cluster.NewGap(&b.stored.Spec, b.env.Now); {
	case isWanted && !staysReady && stopGroup >= 0 && next.IsOpen() && b.snap.ManagersSupport(cluster.Level7):
		// Nodes must learn of the gap together with the loss of the backend, so the two share a group.
		b.setGap(next, stopGroup)
		b.replanAt(next.End())
	case !open.IsOpen():
	case isWanted && !staysReady && open.Covers(b.env.Now):
		b.replanAt(open.End())
	default:
		b.addGroup("the gap is over")
		b.setGap(gap.Gap{}, len(b.plan.Groups)-1)
	}
}

// findLastStop returns the index of the last group of the plan that stops a ready task which has clients, or -1.
// staysReady reports whether a ready task remains after the plan.
func (b *planBuilder) findLastStop() (group int, staysReady bool) {
	stoppedBy := map[string]int{}
	for i, g := range b.plan.Groups {
		for _, c := range g.Changes {
			if t, isTask := c.Value.(*cluster.Task); isTask && !t.WantsToRun() {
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
		if b.usesMesh || t.HasListener() {
			group = max(group, i)
		}
	}
	return group, false
}

// isReady reports whether the nodes send new connections to the task.
func (b *planBuilder) isReady(t *cluster.Task) bool {
	if !t.WantsToRun() || t.Status.State != swarm.TaskStateRunning {
		return false
	}

	n, ok := b.snap.Node(t.NodeID)
	return ok && !n.IsDownFor(t.ID)
}

// setGap adds the write of the service's gap to a group of the plan. If another group writes the service, the two
// would conflict, so they become one.
func (b *planBuilder) setGap(g gap.Gap, group int) {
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
