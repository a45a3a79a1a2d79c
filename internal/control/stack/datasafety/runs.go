package datasafety

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/monitor/status"
)

// shortestRun is how long a task without a listener must stay up to have been ready. It is Docker's monitor period.
const shortestRun = 5 * time.Second

// effect is what a task has done to the data of the earlier program.
type effect int

const (
	noEffect     effect = iota
	appendedText        // and the task was never ready
	changedData         // or nobody can rule that out
)

// run is a task of the failed release: it may have started another program than the one that the rollback would bring
// back.
type run struct {
	*cluster.Task
	effect effect
	// isFinished means that the task will report nothing more.
	isFinished bool
	// isNewCode is false for new settings, and if the old code has been ready on the task's files since.
	isNewCode bool
}

// listRuns returns the runs since each slot last had a ready task of c.To, the oldest first. A revision that this one
// has superseded may have begun them, so tasks of any spec count. isWhole is false if a run of new code may be missing,
// which matters because each task reports only on its own time.
func (c Case) listRuns(snap *store.Snapshot) (runs []run, isWhole bool) {
	hasRunOldProgram, hasRunOldCode := map[string]bool{}, map[string]bool{}
	oldestNewCode := map[string]*cluster.Task{}
	hasLostRestart := false

	for _, t := range slices.SortedFunc(snap.TasksByService(c.Service.ID), status.NewestFirst) {
		slot, change := t.SlotClaim(), c.compareToOld(t)
		if hasRunOldProgram[slot] {
			continue
		}

		if !t.RunningAt.IsZero() && change != cluster.NewCode {
			hasRunOldCode[slot], hasRunOldProgram[slot] = true, change == cluster.SameProgram
		}
		if change == cluster.SameProgram || !cluster.WritesData(&t.Spec) {
			continue
		}

		isNewCode := change == cluster.NewCode && !hasRunOldCode[slot]
		if newer := oldestNewCode[slot]; isNewCode {
			hasLostRestart = hasLostRestart || (newer != nil && newer.Attempt > t.Attempt+1)
			oldestNewCode[slot] = t
		}
		if c.mayHaveRun(t) {
			runs = append(runs, c.newRun(t, isNewCode))
		}
	}

	slices.Reverse(runs)
	if !slices.ContainsFunc(runs, func(r run) bool { return !isUnstartedRestart(r.Task) }) {
		return nil, true
	}

	previous := c.Service.SpecBeforeUpdate()
	followsOldCode := c.To == nil || (previous != nil && !MayUpgradeData(c.Stack, c.Service.ID, c.To, previous))
	isWhole = !hasLostRestart
	for slot, t := range oldestNewCode {
		isWhole = isWhole && (hasRunOldCode[slot] || (followsOldCode && t.Attempt == 0))
	}
	return runs, isWhole
}

// compareToOld compares a task's program with that of c.To. A task from version 0.7.0 may have writable copies where
// c.To has the same files in lasting folders.
func (c Case) compareToOld(t *cluster.Task) cluster.ProgramChange {
	spec := &swarm.ServiceSpec{Annotations: c.Service.Spec.Annotations, TaskTemplate: t.Spec}
	if c.Stack != nil {
		spec = c.Stack.Project.WithLastingCopies(spec)
	}
	return compareProgram(c.Stack, c.Service.ID, c.To, &spec.TaskTemplate)
}

// mayHaveRun reports whether a task's program has started, or may do so without a report.
func (c Case) mayHaveRun(t *cluster.Task) bool {
	// If one task cannot execute its program, neither can the others that are starting with the same spec.
	if c.CannotStart && t.MatchesService(c.Service) && t.RunningAt.IsZero() {
		return false
	}
	return hasRun(t) || mayBeStarting(t)
}

func hasRun(t *cluster.Task) bool {
	return t.HasStarted() || (t.Writes() != nil && len(t.Writes().Volumes) > 0)
}

// mayBeStarting reports whether a task's node was told to start it, and may have done so without a report yet.
func mayBeStarting(t *cluster.Task) bool {
	return t.DesiredState == swarm.TaskStateRunning && t.OccupiesNode()
}

// isUnstartedRestart reports whether a task replaces a failed one, and is not known to have started. If no task before
// it could start, as with a missing mount, it is taken to fail in the same way.
func isUnstartedRestart(t *cluster.Task) bool { return t.Attempt > 0 && !hasRun(t) }

func (c Case) newRun(t *cluster.Task, isNewCode bool) run {
	writes := cmp.Or(t.Writes(), &cluster.Writes{})
	r := run{Task: t, isFinished: writes.IsFinal || t.Ended(), isNewCode: isNewCode}

	changed := listChangedData(t, c.To)
	isRewritten := func(source string) bool { return !slices.Contains(writes.Appended, source) }
	switch {
	case t.Ended() && !writes.IsFinal: // its node is of an older version, or has lost the container
		r.effect = changedData
	case len(changed) == 0:
		r.effect = noEffect
	case wasReady(t) || slices.ContainsFunc(changed, isRewritten):
		r.effect = changedData
	default:
		r.effect = appendedText
	}
	return r
}

// wasReady reports whether a task may have served. A worker counts as running from its first moment, so it is ready
// only if it outlasts its start.
func wasReady(t *cluster.Task) bool {
	hasEndedEarly := t.Ended() && t.EndedAt.Sub(t.RunningAt) < shortestRun
	return !t.RunningAt.IsZero() && (t.HasListener() || !hasEndedEarly)
}

// listChangedData returns the sources of the mounts that a task may have changed, as far as they matter to the spec to,
// which may be nil. A volume that the earlier program does not have cannot harm it, unless visitors have written there.
func listChangedData(t *cluster.Task, to *swarm.ServiceSpec) []string {
	if t.Writes() == nil {
		return nil
	}

	hadVisitors := !t.RunningAt.IsZero() || t.HasListener()
	return slices.DeleteFunc(slices.Clone(t.Writes().Volumes), func(source string) bool {
		return !hadVisitors && to != nil && !mountsSource(to, t, source)
	})
}

// listSources returns the volumes and host folders of a spec's mounts that match.
func listSources(spec *swarm.ServiceSpec, matches func(mount.Mount) bool) (sources []string) {
	for _, m := range listMounts(&spec.TaskTemplate) {
		switch {
		case !matches(m):
		case m.Type == mount.TypeVolume:
			sources = append(sources, template.FirstVolumeName(spec, m.Source))
		case m.Type == mount.TypeBind:
			sources = append(sources, m.Source)
		}
	}
	return sources
}

// mayHaveRewritten reports whether a task may have done more than append text in one of the shared volumes and host
// folders.
func mayHaveRewritten(t *cluster.Task, shared []string) bool {
	w := t.Writes()
	return slices.ContainsFunc(t.Spec.ContainerSpec.Mounts, func(m mount.Mount) bool {
		isRewritten := w == nil || (slices.Contains(w.Volumes, m.Source) && !slices.Contains(w.Appended, m.Source))
		return cluster.HoldsData(m) && isRewritten && slices.Contains(shared, template.VolumeName(t, m.Source))
	})
}

// mountsSource reports whether the spec has a mount that may hold the files that a task has in source. Any host
// folder may contain another.
func mountsSource(spec *swarm.ServiceSpec, t *cluster.Task, source string) bool {
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	isSameVolume := func(m mount.Mount) bool { return template.VolumeName(t, m.Source) == template.VolumeName(t, source) }
	return isHostFolder(source) || slices.ContainsFunc(c.Mounts, isSameVolume)
}

func isHostFolder(source string) bool { return strings.HasPrefix(source, "/") }
