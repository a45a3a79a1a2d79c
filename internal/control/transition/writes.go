package transition

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/monitor/status"
)

// NewWrites is what is known of the writes of the tasks that have run another image than the one to which their service
// would go back. The zero value means that they have changed nothing, so the earlier program may return.
type NewWrites struct {
	// MayHaveChanged means that a task has changed the earlier program's data, or that nobody can rule it out.
	MayHaveChanged bool
	// Files holds some of the changed files.
	Files []string
	// Unfinished holds the tasks that are not known to have changed anything, but may still do so.
	Unfinished []*cluster.Task
}

// AllowsReturn reports whether the earlier program will find its data as it has left it.
func (w NewWrites) AllowsReturn() bool { return !w.MayHaveChanged && len(w.Unfinished) == 0 }

// FindNewWrites returns what the service's tasks have written with another image than that of r.To.
func (r Return) FindNewWrites(snap *store.Snapshot, s *cluster.Service) (w NewWrites) {
	// A revision that this one has superseded may have started the new image, so tasks of any spec count. The search
	// ends in each slot at the last task that ran the old image, which has then read whatever came before.
	hasRunOld := map[string]bool{}
	oldestNew := map[string]*cluster.Task{}
	hasStarted := false
	var restarts []*cluster.Task

	for _, t := range slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst) {
		slot := t.SlotClaim()
		ran := *s.SpecInForce()
		ran.TaskTemplate = t.Spec
		if hasRunOld[slot] {
			continue
		}
		if !cluster.MayHaveUpgradedData(r.To, &ran) {
			hasRunOld[slot] = !t.RunningAt.IsZero()
			continue
		}

		if newer := oldestNew[slot]; newer != nil && newer.Attempt > t.Attempt+1 {
			w.MayHaveChanged = w.MayHaveChanged || hasStarted || t.HasStarted() // the history has lost a restart
		}
		oldestNew[slot] = t

		// If one task cannot execute its program, neither can the others that are starting with the same spec.
		cannotStart := r.CannotStart && t.MatchesService(s) && t.RunningAt.IsZero()
		hasWritten := t.Writes() != nil && len(t.Writes().Volumes) > 0
		switch {
		case cannotStart:
		case t.HasStarted(), hasWritten, mayBeStarting(t) && t.Attempt == 0:
			hasStarted = true
			w.addTask(t, r.To)
		case mayBeStarting(t):
			restarts = append(restarts, t)
		}
	}

	// A restart fails to start like the task before it. But if that task has run, the restart may get further.
	if hasStarted {
		w.Unfinished = append(w.Unfinished, restarts...)
	}

	// A scan covers only its own task's time, so every task since the old image must still be on record.
	followsOldImage := r.To == nil || (s.PreviousSpec != nil && !cluster.MayHaveUpgradedData(r.To, s.PreviousSpec))
	for slot, t := range oldestNew {
		isHistoryWhole := hasRunOld[slot] || (followsOldImage && t.Attempt == 0)
		w.MayHaveChanged = w.MayHaveChanged || (hasStarted && !isHistoryWhole)
	}
	return w
}

// addTask adds what a task has written. to may be nil.
func (w *NewWrites) addTask(t *cluster.Task, to *swarm.ServiceSpec) {
	writes := cmp.Or(t.Writes(), &cluster.Writes{})

	// A volume that the earlier program does not have cannot harm it, unless visitors have written there.
	hadVisitors := !t.RunningAt.IsZero() || t.HasListener()
	matters := func(source string) bool { return hadVisitors || to == nil || mountsSource(to, t, source) }

	switch {
	case slices.ContainsFunc(writes.Volumes, matters):
		w.MayHaveChanged = true
		for _, file := range writes.Files {
			if len(w.Files) < cluster.MaxChangedFiles && !slices.Contains(w.Files, file) {
				w.Files = append(w.Files, file)
			}
		}
	case writes.IsFinal:
	case t.Ended(): // its node is of an older version, or has lost the container
		w.MayHaveChanged = true
	default:
		w.Unfinished = append(w.Unfinished, t)
	}
}

// mountsSource reports whether the spec has a mount that may hold the files that a task has in source. Any host
// folder may contain another.
func mountsSource(spec *swarm.ServiceSpec, t *cluster.Task, source string) bool {
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	isHostFolder := len(source) > 0 && source[0] == '/'
	isSameVolume := func(m mount.Mount) bool { return template.VolumeName(t, m.Source) == template.VolumeName(t, source) }
	return isHostFolder || slices.ContainsFunc(c.Mounts, isSameVolume)
}

// mayBeStarting reports whether a task's node was told to start it, and may have done so without a report yet.
func mayBeStarting(t *cluster.Task) bool {
	return t.DesiredState == swarm.TaskStateRunning && t.OccupiesNode()
}
