package idle

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/control/depends"
)

// This file decides how long the visitors of a waking stack wait, and what they are told.
// See docs/internals/design/sleep.md.

// maxWaitForOthers is how long visitors wait for the services that theirs does not depend on. A proxy often names no
// dependency, but a worker that crashes must not close the site. It leaves a request a third of its patience.
const maxWaitForOthers = 20 * time.Second

// instructEdge updates the hints for the visitors of a waking service, whose state the caller may edit.
func (b *planBuilder) instructEdge(s stack, svc *cluster.Service) {
	if !svc.WantsEdge() {
		return
	}

	// Visitors who have been let in are not held again, or a crashing worker would close the site at each restart.
	needed := b.listNeeded(svc)
	svc.Sleep.AwaitsStack = svc.Sleep.AwaitsStack && b.awaitsOthers(s, svc, needed)
	svc.Sleep.HasTrouble = slices.ContainsFunc(needed, func(other *cluster.Service) bool {
		return other.Sleep.IsDormant() && intent.Of(b.snap, other, b.env.Now).Trouble != ""
	})
	b.allowForStops(svc)
}

// listNeeded returns the service, and all that it depends on.
func (b *planBuilder) listNeeded(svc *cluster.Service) []*cluster.Service {
	needed := []*cluster.Service{svc}
	for _, n := range depends.ListNeeds(b.snap, svc) {
		needed = append(needed, n.Service)
	}
	return needed
}

// awaitsOthers reports whether the service's visitors must wait for another service of the stack. They do not wait for
// a service that has given up waking.
func (b *planBuilder) awaitsOthers(s stack, svc *cluster.Service, needed []*cluster.Service) bool {
	deadline := svc.Sleep.Since.Add(maxWaitForOthers)
	awaited := needed
	if b.env.Now.Before(deadline) {
		awaited = s.sleepers
		b.replanAt(deadline)
	}

	return slices.ContainsFunc(awaited, func(other *cluster.Service) bool {
		return other.ID != svc.ID && other.Sleep.Is(sleep.Waking) && !b.hasReadyTask(other)
	})
}

// hasReadyTask reports whether a task of the service takes connections, or none is meant to.
func (b *planBuilder) hasReadyTask(svc *cluster.Service) bool {
	isReady := func(t *cluster.Task) bool { return t.WantsToRun() && t.Status.State == swarm.TaskStateRunning }
	return len(b.listStarting(svc)) == 0 || slices.ContainsFunc(slices.Collect(b.snap.TasksByService(svc.ID)), isReady)
}

// allowForStops lets the service's visitors wait for the tasks that must stop before their successors can start. The
// time never shrinks during a wake, since each change restarts the wait at the edge.
func (b *planBuilder) allowForStops(svc *cluster.Service) {
	if !svc.WantsEdge() {
		return
	}

	for _, other := range b.listNeeded(svc) {
		for _, t := range b.listStopping(other) {
			svc.Sleep.StopTime = max(svc.Sleep.StopTime, min(t.StopGracePeriod(), sleep.MaxWakeTime))
		}
	}
}

// listStopping returns the service's tasks that have been told to stop, and still run.
func (b *planBuilder) listStopping(svc *cluster.Service) (tasks []*cluster.Task) {
	for t := range b.snap.TasksByService(svc.ID) {
		if !t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && b.snap.MayBeRunning(t) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}
