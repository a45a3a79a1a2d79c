package volume

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// interruptedServices returns the names of the services that are short of a task because of a planned move.
func (b *planBuilder) interruptedServices() map[string]bool {
	interrupted := map[string]bool{}
	for _, v := range b.volumes {
		if v.Closed() && v.Moving.Source == cluster.SourceHome || b.isRestarting(v) {
			for _, u := range v.Users {
				interrupted[u.Service] = true
			}
		}
	}
	return interrupted
}

// isRestarting reports whether the volume has just moved and no task runs with it yet.
func (b *planBuilder) isRestarting(v *cluster.Volume) bool {
	if v.Moving != nil || v.LastMove == nil || v.LastMove.Err != "" || b.hasPassed(v.LastMove.Since.Add(restartWait)) {
		return false
	}

	isRunning := func(t *cluster.Task) bool { return t.Status.State == swarm.TaskStateRunning }
	return len(b.homes.GroupOf(v).Tasks) > 0 && !slices.ContainsFunc(homes.TasksWith(b.snap, v.Home, v.Name), isRunning)
}

// takeTurn reports whether the move may stop its tasks now. The replicas of a service copy at the same time, but stop
// one after another.
func (m *move) takeTurn(interrupted map[string]bool) bool {
	if m.Source != cluster.SourceHome {
		return true
	}

	var users []cluster.VolumeUser
	for _, v := range m.volumes {
		users = append(users, v.Users...)
	}

	if slices.ContainsFunc(users, func(u cluster.VolumeUser) bool { return interrupted[u.Service] }) {
		return false
	}

	for _, u := range users {
		interrupted[u.Service] = true
	}
	return true
}

// waitsForRollout reports whether stopping the move's tasks would get ahead of the update that caused it. Otherwise a
// bad image that comes with a new constraint would take down every replica. A move that a task is already waiting for
// goes ahead, so moves cannot wait for each other.
func (b *planBuilder) waitsForRollout(m *move) bool {
	home, ok := b.node(m.volumes[0].Home)
	if !ok || m.Requested || m.Source != cluster.SourceHome || home.Spec.Availability == swarm.NodeAvailabilityDrain {
		return false
	}

	serving := slices.DeleteFunc(b.tasksAtHome(m), func(t *cluster.Task) bool {
		return !t.WantsToRun() || t.Status.State != swarm.TaskStateRunning
	})
	if len(serving) < len(b.homes.GroupOf(m.volumes[0]).Tasks) {
		return false
	}

	return slices.ContainsFunc(serving, func(t *cluster.Task) bool {
		svc, ok := store.Get[*cluster.Service](b.snap, t.ServiceID)
		return ok && !t.MatchesService(svc) && homes.StaysForCopy(b.snap, svc, t) && b.isRolloutBusy(svc)
	})
}

// isRolloutBusy reports whether the service's update is paused, or a new task has yet to run for the update's delay.
func (b *planBuilder) isRolloutBusy(svc *cluster.Service) bool {
	state := cmp.Or(svc.UpdateStatus, &swarm.UpdateStatus{}).State
	if state == swarm.UpdateStatePaused || state == swarm.UpdateStateRollbackPaused {
		return true
	}

	delay := cmp.Or(svc.Spec.UpdateConfig, &swarm.UpdateConfig{}).Delay
	for t := range b.snap.TasksByService(svc.ID) {
		if !homes.IsLive(t) || !t.MatchesService(svc) {
			continue
		}
		if t.Status.State != swarm.TaskStateRunning || !b.hasPassed(t.RunningAt.Add(delay)) {
			return true
		}
	}

	return false
}
