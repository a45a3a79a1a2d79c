package datasafety

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file implements the second row of the package's table. If nobody can have seen what a failed program has
// written, its volumes get their start copies, which show them as the old task has left them. See
// docs/internals/design/rollbacks.md.

// StartCopy is one service's copy of its volumes from just before its new program started.
type StartCopy struct {
	// ID is the [cluster.Checkpoint.ID], and Service the ID of the service.
	ID, Service string
	Volumes     []*cluster.Volume
}

// PlanStartCopies returns the start copies that go with the checkpoint of the given volumes in a stack's rollout.
func PlanStartCopies(snap *store.Snapshot, stack *cluster.Stack, checkpointed []string) (copies []StartCopy) {
	if stack.IsProtected {
		return nil
	}

	for _, c := range stack.Rollout.Changes {
		s, exists := store.Get[*cluster.Service](snap, c.ID)
		if !exists || c.Spec == nil || !isSingleServer(c.Spec) || cluster.HasCompatibleData(c.Spec) {
			continue
		}
		if compareProgram(stack, s.ID, s.SpecInForce(), &c.Spec.TaskTemplate) == cluster.SameProgram {
			continue
		}

		// A program without a listener gets its work in ways that Shoal does not see.
		running := slices.DeleteFunc(slices.Collect(snap.TasksByService(s.ID)), (*cluster.Task).Ended)
		if len(running) != 1 || !running[0].HasListener() {
			continue
		}

		home, isMember := snap.Node(running[0].NodeID)
		if !isMember {
			continue
		}

		successor := cluster.ShallowCopy(running[0])
		successor.Labels, successor.Spec = c.Spec.Labels, c.Spec.TaskTemplate

		next := StartCopy{ID: stack.Rollout.Checkpoint.StartCopyID(s.ID), Service: s.ID}
		for name, m := range homes.Mounts(successor) {
			volume, exists := snap.VolumeAt(home.ID, name)
			needsCopy := exists && !m.ReadOnly && slices.Contains(checkpointed, volume.ID)
			if needsCopy && !slices.Contains(next.Volumes, volume) {
				next.Volumes = append(next.Volumes, volume)
			}
		}
		if len(next.Volumes) > 0 {
			copies = append(copies, next)
		}
	}
	return copies
}

// isSingleServer reports whether a spec has one replica, whose visitors all come by TCP.
func isSingleServer(spec *swarm.ServiceSpec) bool {
	isDatagramPort := func(p swarm.PortConfig) bool { return p.Protocol != "" && p.Protocol != "tcp" }
	replicated := spec.Mode.Replicated
	return replicated != nil && (replicated.Replicas == nil || *replicated.Replicas == 1) &&
		cluster.IsComposeMode(spec.Labels) && !slices.ContainsFunc(cluster.PortsOf(spec), isDatagramPort)
}

// findStartCopy returns a service's start copy, with the volumes that are to have it. stack may be nil.
func findStartCopy(snap *store.Snapshot, stack *cluster.Stack, s *cluster.Service) StartCopy {
	if stack == nil || stack.Rollout == nil || stack.Rollout.Checkpoint == nil {
		return StartCopy{}
	}

	found := StartCopy{ID: stack.Rollout.Checkpoint.StartCopyID(s.ID), Service: s.ID}
	for _, volumeID := range stack.Rollout.Checkpoint.Volumes {
		if volume, exists := store.Get[*cluster.Volume](snap, volumeID); exists {
			if _, hasCopy := volume.FindStartCopy(found.ID); hasCopy {
				found.Volumes = append(found.Volumes, volume)
			}
		}
	}
	return found
}

// ListReturnedVolumes returns the volumes of a service that have got their start copy. stack may be nil.
func ListReturnedVolumes(snap *store.Snapshot, stack *cluster.Stack, s *cluster.Service) []*cluster.Volume {
	found := findStartCopy(snap, stack, s)
	return slices.DeleteFunc(found.Volumes, func(volume *cluster.Volume) bool {
		return volume.LastMove == nil || volume.LastMove.ID != found.ID || volume.LastMove.Err != ""
	})
}

// IsReturningData reports whether the restore of a service's start copy is under way.
func IsReturningData(snap *store.Snapshot, stack *cluster.Stack, s *cluster.Service) bool {
	found := findStartCopy(snap, stack, s)
	return slices.ContainsFunc(found.Volumes, func(volume *cluster.Volume) bool {
		return volume.Moving != nil && volume.Moving.ID == found.ID
	})
}

// startCopyOption records whether a service can return to its start copy, as far as the reports so far show.
type startCopyOption struct {
	isPossible bool
	// changed has the volumes that need the copy.
	changed StartCopy
	// unfinished holds the tasks that may still write or be visited, and awaitsCopy means that the node has yet to report
	// the copy.
	unfinished []*cluster.Task
	awaitsCopy bool
	// obstacle is [Verdict.Obstacle].
	obstacle string
}

// judgeStartCopy judges whether a service with these runs may go back to its start copy.
func (c Case) judgeStartCopy(snap *store.Snapshot, runs []run) (option startCopyOption) {
	name, startCopy := c.Service.Spec.Name, findStartCopy(snap, c.Stack, c.Service)
	if len(startCopy.Volumes) == 0 || !c.Stack.IsRollingOut() || c.Stack.IsProtected || !isSingleServer(&c.Service.Spec) {
		return startCopyOption{}
	}

	// All volumes of a start copy have the same time and the same error.
	asked, _ := startCopy.Volumes[0].FindStartCopy(startCopy.ID)

	// The copy has whatever the tasks of a superseded revision have written.
	first := slices.IndexFunc(runs, func(r run) bool { return !r.CreatedAt.Before(asked.AskedAt) })
	isUnsafe := func(r run) bool { return r.isNewCode && (r.effect == changedData || !r.isFinished) }
	if first < 0 || slices.ContainsFunc(runs[:first], isUnsafe) {
		return startCopyOption{}
	}
	runs = runs[first:]

	written, isUnseen := listUnseenWrites(runs)
	if !isUnseen {
		return startCopyOption{}
	}
	if problem := startCopy.Volumes[0].CheckpointReport(startCopy.ID).Err; problem != "" {
		return startCopyOption{obstacle: "The data of " + name + " cannot go back by itself: " + problem}
	}

	for _, volume := range startCopy.Volumes {
		hasMoved := volume.Moving != nil || (volume.LastMove != nil && !volume.LastMove.Since.Before(asked.AskedAt))
		report := volume.CheckpointReport(startCopy.ID)
		isUsable := report.ID == "" || (report.IsComplete() && report.Task == runs[0].ID)
		if hasMoved || !isUsable || homes.IsLost(snap, volume) {
			return startCopyOption{}
		}
		option.awaitsCopy = option.awaitsCopy || report.ID == ""
	}

	option.isPossible, option.changed = true, StartCopy{ID: startCopy.ID, Service: c.Service.ID}
	for _, volumeName := range written {
		i := slices.IndexFunc(startCopy.Volumes, func(volume *cluster.Volume) bool { return volume.Name == volumeName })
		if i < 0 { // such as a host folder
			return startCopyOption{}
		}
		option.changed.Volumes = append(option.changed.Volumes, startCopy.Volumes[i])
	}

	for _, r := range runs {
		if !r.isFinished {
			option.unfinished = append(option.unfinished, r.Task)
		}
	}
	return option
}

// listUnseenWrites returns the sorted names of what the runs have written to. isUnseen is false once one of them may
// have accepted or opened a connection: a visitor or a queue may then rely on those writes.
func listUnseenWrites(runs []run) (written []string, isUnseen bool) {
	for _, r := range runs {
		w := r.Writes()
		if r.Ended() && (w == nil || !w.IsFinal) {
			return nil, false
		}
		if w == nil {
			continue
		}
		if !w.IsUnvisited || w.HasConnected {
			return nil, false
		}

		for _, source := range w.Volumes { // a node reports them as the spec has them
			written = append(written, template.VolumeName(r.Task, source))
		}
	}

	slices.Sort(written)
	return slices.Compact(written), true
}
