package service

import (
	"cmp"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// findAwaitedPorts returns the [cluster.Task.AwaitedPorts] for a new task of svc.
func (b *planBuilder) findAwaitedPorts(svc *cluster.Service) []uint16 {
	if !cluster.WaitsForPorts(svc.Spec.Labels) {
		return nil
	}

	last := b.lastReady()
	switch {
	case last == nil:
		return nil
	case last.MatchesService(svc):
		// Its sockets do not count here: a restart must not wait for a port that the program opens only on demand.
		return last.AwaitedPorts
	case last.IsCanary(), updateStateOf(svc) == swarm.UpdateStateRollbackStarted:
		return nil // the earlier version need not serve what the newer one does
	}

	return cluster.TargetsToKeepServing(cmp.Or(svc.PreviousSpec, &svc.Spec), &svc.Spec, last)
}

// findLastReady returns the task with known sockets that has become ready most recently, or nil. It may have ended.
func findLastReady(snap *store.Snapshot, svc *cluster.Service) (last *cluster.Task) {
	for t := range snap.TasksByService(svc.ID) {
		if t.Sockets == nil || t.RunningAt.IsZero() {
			continue
		}
		if last == nil || t.RunningAt.After(last.RunningAt) {
			last = t
		}
	}
	return last
}

// mayBeMigrating reports whether a new task of svc belongs to an unfinished update to another image, whose entry point
// may convert the service's data.
func mayBeMigrating(svc *cluster.Service) bool {
	state := updateStateOf(svc)
	isUnfinished := state == "" || state == swarm.UpdateStateUpdating || state == swarm.UpdateStatePaused
	return isUnfinished && svc.ChangesImage()
}

// updateStateOf returns the state of the service's latest update, or "" if that has not begun.
func updateStateOf(svc *cluster.Service) swarm.UpdateState {
	return cmp.Or(svc.UpdateStatus, &swarm.UpdateStatus{}).State
}
