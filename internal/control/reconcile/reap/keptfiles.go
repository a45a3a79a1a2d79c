package reap

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A node removes a container when its task is deleted. So a task stays, whatever the history limit, while its
// container may have files that the slot needs; see [cluster.TaskFiles].

// findStoppedTemplate returns the template with which a stopped service that [cluster.KeepsFiles] starts again. It
// returns nil for any other service.
func findStoppedTemplate(snap *store.Snapshot, serviceID string) *swarm.TaskSpec {
	svc, ok := store.Get[*cluster.Service](snap, serviceID)
	if !ok || svc.Spec.Mode.Replicated == nil || !cluster.KeepsFiles(&svc.Spec) {
		return nil
	}

	filled := map[int]bool{}
	for t := range snap.TasksByService(serviceID) {
		if t.DesiredState != swarm.TaskStateRemove {
			filled[t.Slot] = true
		}
	}

	// A service that has just been started counts as stopped until the service planner has filled its slots.
	if replicas := svc.Replicas(); replicas > 0 && uint64(len(filled)) >= replicas {
		return nil
	}
	return &svc.Spec.TaskTemplate
}

// findFileKeepers returns the IDs of the slot's tasks that must stay for their files.
func (r *reaper) findFileKeepers(tasks []*cluster.Task, claim *cluster.Claim) []string {
	i := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return claim != nil && t.ID == claim.Owner })
	if i < 0 {
		return nil
	}

	current := tasks[i]
	if current.DesiredState == swarm.TaskStateRemove && !r.mayStartAgain(current) {
		return nil
	}

	keepers := []string{current.ID, current.Files.SetAside}
	if current.Files.From == "" || current.IsKnownToHaveRun() {
		return keepers
	}

	// An earlier successor may have taken the files over just before it was stopped.
	for _, t := range tasks {
		mayHaveTaken := t.Files.From == current.Files.From && t.Ended() && t.HasStarted()
		if t.ID == current.Files.From || mayHaveTaken {
			keepers = append(keepers, t.ID)
		}
	}
	return keepers
}

// mayStartAgain reports whether t is the last task of a stopped replica, whose next task would get its files.
func (r *reaper) mayStartAgain(t *cluster.Task) bool {
	// A completed task would make the service look done before its next task has run.
	if r.stoppedTemplate == nil || t.IsCanary() || t.Status.State == swarm.TaskStateComplete {
		return false
	}

	hasFiles := t.Files.From != "" || (!neverAssigned(t) && !r.isNodeDeleted(t.NodeID))
	return hasFiles && cluster.SameContainer(&t.Spec, r.stoppedTemplate)
}
