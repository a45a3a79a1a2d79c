package service

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// steerTraffic answers what nodes report about the stop of a running task: it withholds new connections from a
// container that a user restarts, and gives them back to one that has ignored its stop signal. It also withholds them
// from an unhealthy task.
func (b *planBuilder) steerTraffic() {
	for t := range b.snap.TasksByService(b.svc.ID) {
		isOrdinary := t.StopPhase() == "" && t.Traffic == 0 && !t.IsUnhealthy()
		if isOrdinary || t.Ended() {
			continue
		}

		// A second write of the task would conflict with the first, which brings the next plan about.
		if traffic := b.chooseTraffic(t); traffic != t.Traffic && !b.writesTask(t.ID) {
			steered := cluster.ShallowCopy(t)
			steered.Traffic, steered.Released = traffic, false
			b.addGroup("the traffic of "+t.Name()+" changes", store.PutSpec(steered))
		}
	}
}

func (b *planBuilder) chooseTraffic(t *cluster.Task) cluster.Traffic {
	switch {
	case t.StopPhase() == cluster.StopIgnored && b.canStillServe(t) && b.wantsStoppingTaskToServe():
		return cluster.TrafficExtended
	case (t.StopPhase() != "" || t.IsUnhealthy()) && t.WantsToRun():
		return cluster.TrafficWithheld
	}
	return 0
}

// canStillServe reports whether the task has the current data, and the ports to which the service's spec now leads.
func (b *planBuilder) canStillServe(t *cluster.Task) bool {
	spec := &b.stored.Spec
	hasPorts := t.CheckPorts(cluster.RoutedPorts(spec), cluster.PublishedTargets(spec)) == nil
	return hasPorts && t.Data != cluster.DataSuperseded
}

// wantsStoppingTaskToServe reports whether requests would otherwise wait, and the stop is no attempt to end the task's
// writes, as it is before a restore or a rollback.
func (b *planBuilder) wantsStoppingTaskToServe() bool {
	isReplaced := intent.Order(b.snap, b.stored).Effects().Tasks == intent.TasksRun && !b.isAsleep()
	isRollingBack := status.HasUpdateState(&b.stored.Service, swarm.UpdateStateRollbackStarted)
	if !isReplaced || !b.stored.Gap.Covers(b.env.Now) || isRollingBack {
		return false
	}

	for t := range b.snap.TasksByService(b.svc.ID) {
		if b.isReady(t) {
			return false
		}
	}
	return true
}

// writesTask reports whether the plan has a change of the task.
func (b *planBuilder) writesTask(id string) bool {
	return slices.ContainsFunc(b.plan.Groups, func(g store.Group) bool {
		return slices.ContainsFunc(g.Changes, func(c store.Change) bool {
			t, isTask := c.Value.(*cluster.Task)
			return isTask && t.ID == id
		})
	})
}
