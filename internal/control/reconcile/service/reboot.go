package service

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/depends"
)

// After a reboot, a replica in the mode compose starts in the order of depends_on. Otherwise an application with
// `restart: on-failure:3` would use up its attempts while its database replays its log.

const (
	// dependencyPatience bounds the wait. The replica then starts anyway, as it would have at once under Docker.
	dependencyPatience = 5 * time.Minute
	// dependencyPollInterval is needed because a change of another service's tasks brings no plan of this one.
	dependencyPollInterval = 500 * time.Millisecond
)

// startsInOrderAfter reports whether the task that replaces t waits for the service's dependencies.
func (b *planBuilder) startsInOrderAfter(t *cluster.Task) bool {
	wasRebooted := t.WasInterrupted() && t.Status.Message == cluster.MessageMachineDown
	canBePrepared := len(cluster.Donors(&t.Spec)) == 0 // otherwise it waits for the task whose namespace it joins
	return wasRebooted && canBePrepared && cluster.IsComposeMode(b.svc.Spec.Labels) &&
		len(b.svc.Dependencies()) > 0
}

// awaitsDependencies reports whether the slot's new task follows a reboot, and a dependency is still on its way.
func (b *planBuilder) awaitsDependencies(s *slot) bool {
	cur := s.current
	var previous *cluster.Task
	for _, t := range s.tasks {
		if t != cur && (previous == nil || t.CreatedAt.After(previous.CreatedAt)) {
			previous = t
		}
	}

	isInTime := b.env.Now.Before(cur.CreatedAt.Add(dependencyPatience))
	if previous == nil || !b.startsInOrderAfter(previous) || !isInTime || b.stored.Sleep.IsDormant() {
		return false
	}

	// A node reports its ended tasks one by one. Until it has prepared this one, a dependency may only seem to run.
	isPrepared := cur.Status.State == swarm.TaskStateReady
	isAwaited := func(n depends.Need) bool { return b.isOnItsWay(n, cur.CreatedAt) }
	if isPrepared && !slices.ContainsFunc(depends.ListNeeds(b.snap, b.svc), isAwaited) {
		return false
	}

	b.replanAt(b.env.Now.Add(dependencyPollInterval))
	return true
}

// isOnItsWay reports whether a dependency does not meet its condition, and has a task that is about to. One
// that has crashed since the reboot may do so for ever.
func (b *planBuilder) isOnItsWay(n depends.Need, rebootedAt time.Time) bool {
	if n.Condition == cluster.ServiceCompleted || depends.Satisfies(b.snap, n.Service, n.Condition, false) {
		return false
	}

	tasks := slices.Collect(b.snap.TasksByService(n.Service.ID))
	hasCrashed := func(t *cluster.Task) bool {
		return t.Status.State == swarm.TaskStateFailed && t.EndedAt.After(rebootedAt)
	}
	return !slices.ContainsFunc(tasks, hasCrashed) && slices.ContainsFunc(tasks, func(t *cluster.Task) bool {
		findsNoNode := t.Status.State == swarm.TaskStatePending && t.Status.Err != ""
		return t.WantsToRun() && t.Status.State != swarm.TaskStateRunning && !findsNoNode
	})
}
