package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// A service whose new image has changed its volumes still goes back if nobody can have seen those changes. Its volumes
// then get their start copies, which show them as the old task has left them. See ADR 121.

// returnPatience is how long a stopped service waits for the restore of its start copies.
const returnPatience = 10 * time.Minute

// maxKeptData is how many sets of replaced data that only a user may delete a volume can have before Shoal adds no
// more by itself. Each is a full copy, and a pipeline can fail many times.
const maxKeptData = 3

// StartCopy is one service's copy of its volumes from just before its new image started.
type StartCopy struct {
	// ID is the [cluster.Checkpoint.ID], and Service the ID of the service.
	ID, Service string
	Volumes     []*cluster.Volume
}

// PlanStartCopies returns the start copies that go with the rollout's checkpoint of the given volumes.
func (v *View) PlanStartCopies(checkpointed []string) (copies []StartCopy) {
	if v.isProtected || !v.snap.HasLevel(cluster.Level7) {
		return nil
	}

	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if s == nil || c.Spec == nil || !isSingleServer(c.Spec) || !cluster.MayHaveUpgradedData(s.SpecInForce(), c.Spec) {
			continue
		}

		// A program without a listener gets its work in ways that Shoal does not see.
		running := slices.DeleteFunc(slices.Collect(v.snap.TasksByService(s.ID)), (*cluster.Task).Ended)
		if len(running) != 1 || !running[0].HasListener() {
			continue
		}

		home, isMember := v.snap.Node(running[0].NodeID)
		if !isMember || home.FeatureLevel() < cluster.Level7 {
			continue
		}

		successor := cluster.ShallowCopy(running[0])
		successor.Labels, successor.Spec = c.Spec.Labels, c.Spec.TaskTemplate

		next := StartCopy{ID: v.rollout.Checkpoint.StartCopyID(s.ID), Service: s.ID}
		for name, m := range homes.Mounts(successor) {
			volume, exists := v.snap.VolumeAt(home.ID, name)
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
		cluster.BehaviorOf(spec.Labels).KeepsNewProgramOnItsData && !slices.ContainsFunc(cluster.PortsOf(spec), isDatagramPort)
}

// listStartCopyVolumes returns the ID of a service's start copy, and the volumes that are to have it.
func (v *View) listStartCopyVolumes(s *cluster.Service) (id string, volumes []*cluster.Volume) {
	stage := v.rollout.Checkpoint
	if stage == nil {
		return "", nil
	}

	id = stage.StartCopyID(s.ID)
	for _, volumeID := range stage.Volumes {
		if volume, exists := store.Get[*cluster.Volume](v.snap, volumeID); exists {
			if _, hasCopy := volume.FindStartCopy(id); hasCopy {
				volumes = append(volumes, volume)
			}
		}
	}
	return id, volumes
}

// listReturnedVolumes returns the volumes of a service that have got their start copy.
func (v *View) listReturnedVolumes(s *cluster.Service) []*cluster.Volume {
	id, volumes := v.listStartCopyVolumes(s)
	return slices.DeleteFunc(volumes, func(volume *cluster.Volume) bool {
		return volume.LastMove == nil || volume.LastMove.ID != id || volume.LastMove.Err != ""
	})
}

// isReturningData reports whether the restore of a service's start copy is under way.
func (v *View) isReturningData(s *cluster.Service) bool {
	id, volumes := v.listStartCopyVolumes(s)
	return slices.ContainsFunc(volumes, func(volume *cluster.Volume) bool {
		return volume.Moving != nil && volume.Moving.ID == id
	})
}

// dataReturn is what is known so far about a service's way back to its start copy. The zero value means that there is
// none.
type dataReturn struct {
	isPossible bool
	// changed has the volumes that need the copy.
	changed StartCopy
	// unfinished holds the tasks that may still write or be visited, and awaitsCopy means that the node has yet to report
	// the copy.
	unfinished []*cluster.Task
	awaitsCopy bool
	// atLimit is the volume whose [maxKeptData] is all that rules the way back out, or nil.
	atLimit *cluster.Volume
}

// findDataReturn judges whether a changed service may go back to its start copy.
func (v *View) findDataReturn(s *cluster.Service) (r dataReturn) {
	id, volumes := v.listStartCopyVolumes(s)
	if len(volumes) == 0 || v.isProtected || !isSingleServer(&s.Spec) {
		return dataReturn{}
	}

	tasks := v.listTasksSinceOldImage(s)
	if len(tasks) == 0 {
		return dataReturn{}
	}

	for _, volume := range volumes {
		asked, _ := volume.FindStartCopy(id)
		hasMoved := volume.Moving != nil || (volume.LastMove != nil && !volume.LastMove.Since.Before(asked.AskedAt))
		report := volume.CheckpointReport(id)
		isUsable := report.ID == "" || (report.IsComplete() && report.Task == tasks[0].ID)
		if hasMoved || !isUsable || homes.IsLost(v.snap, volume) {
			return dataReturn{}
		}
		r.awaitsCopy = r.awaitsCopy || report.ID == ""
	}

	var written []string
	hasCrashed, hasConnected := false, false
	for _, t := range tasks {
		w := t.Writes()
		hasLastReport := w != nil && w.IsFinal
		if (t.Ended() && !hasLastReport) || (w != nil && !w.IsUnvisited) || mayHaveFinishedJobs(t) {
			return dataReturn{}
		}
		if !hasLastReport {
			r.unfinished = append(r.unfinished, t)
		}
		if w != nil {
			for _, source := range w.Volumes { // a node reports them as the spec has them
				written = append(written, template.VolumeName(t, source))
			}
			hasCrashed, hasConnected = hasCrashed || w.HasExited, hasConnected || w.HasConnected
		}
	}

	// A program that Shoal has to stop has had a minute or more, in which it may have done work for other servers.
	if hasConnected && !hasCrashed {
		return dataReturn{}
	}

	r.isPossible, r.changed = true, StartCopy{ID: id, Service: s.ID}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(written))) {
		i := slices.IndexFunc(volumes, func(volume *cluster.Volume) bool { return volume.Name == name })
		if i < 0 { // such as a host folder
			return dataReturn{}
		}
		r.changed.Volumes = append(r.changed.Volumes, volumes[i])
	}

	for _, volume := range r.changed.Volumes {
		if hasConnected && len(listKeptData(volume)) >= maxKeptData {
			return dataReturn{atLimit: volume}
		}
	}
	return r
}

// listKeptData names the data that rollbacks and restores have set aside on a volume's node until a user removes it.
func listKeptData(v *cluster.Volume) (names []string) {
	for _, f := range v.Former {
		if f.Node == v.Home && !f.HandedOver && !f.Lost && !f.IsUnvisited {
			names = append(names, fmt.Sprintf("%s@%d", v.Name, f.Epoch))
		}
	}
	return names
}

// ExplainStayedData returns a line for each of the named services whose data cannot go back for a cause on its node.
func (v *View) ExplainStayedData(stayed []string) (lines []string) {
	for _, name := range stayed {
		s := v.services[name]
		if s == nil || v.changes[name] == nil {
			continue
		}

		if volume := v.findDataReturn(s).atLimit; volume != nil {
			lines = append(lines, fmt.Sprintf("The data of %s was not taken back, because earlier rollbacks "+
				"and restores have left %s, which may hold writes that exist nowhere else. "+
				"Save what you need, then remove them with 'shoal --node %s volume rm'.",
				name, text.ListSome(listKeptData(volume), maxKeptData), homes.Hostname(v.snap, volume.Home)))
		}

		// All volumes of a start copy have the same error.
		if id, volumes := v.listStartCopyVolumes(s); len(volumes) > 0 && volumes[0].CheckpointReport(id).Err != "" {
			lines = append(lines, "The data of "+name+" cannot go back by itself: "+volumes[0].CheckpointReport(id).Err)
		}
	}
	return lines
}

// mayHaveFinishedJobs reports whether a task has got as far as listening, and has opened a connection. Its writes may
// then be all that is left of jobs from a queue. A node of version 0.6.0 reports such a task as unvisited.
func mayHaveFinishedJobs(t *cluster.Task) bool {
	hasListened := t.HasListener() || t.ListensOnlyOnLoopback()
	return hasListened && t.Writes() != nil && t.Writes().HasConnected
}

// listTasksSinceOldImage returns the service's tasks that may have started since the last one with the earlier image,
// the oldest first. It returns nil if the history no longer has that one.
func (v *View) listTasksSinceOldImage(s *cluster.Service) (tasks []*cluster.Task) {
	before := v.changes[s.Spec.Name].Before
	for _, t := range slices.SortedFunc(v.snap.TasksByService(s.ID), status.NewestFirst) {
		ran := s.Spec
		ran.TaskTemplate = t.Spec

		mayBeStarting := t.DesiredState == swarm.TaskStateRunning && t.OccupiesNode()
		hasWritten := t.Writes() != nil && len(t.Writes().Volumes) > 0
		switch {
		case !t.HasStarted() && !mayBeStarting && !hasWritten:
		case cluster.MayHaveUpgradedData(before, &ran):
			tasks = append(tasks, t)
		default:
			slices.Reverse(tasks)
			return tasks
		}
	}
	return nil
}

// StartCopiesToRestore returns what must go back before the undo, once all tasks of a write check have stopped.
func (v *View) StartCopiesToRestore() (copies []StartCopy) {
	if !v.haveCheckedTasksStopped() {
		return nil
	}

	for _, s := range v.listServices(v.rollout.WriteCheck.Stopping) {
		r := v.findDataReturn(s)
		isCertain := r.isPossible && len(r.unfinished) == 0 && !r.awaitsCopy && len(v.listMayRun(s)) == 0
		if isCertain && len(r.changed.Volumes) > 0 && !v.findNewWrites(s).AllowsReturn() {
			copies = append(copies, r.changed)
		}
	}
	return copies
}

// ListSetAside names the data that start copies have replaced.
func (v *View) ListSetAside() (names []string) {
	for _, c := range v.rollout.Changes {
		if s := v.services[c.Name]; s != nil {
			for _, volume := range v.listReturnedVolumes(s) {
				names = append(names, fmt.Sprintf("%s@%d", volume.Name, volume.Epoch-1))
			}
		}
	}
	return names
}
