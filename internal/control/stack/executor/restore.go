package executor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/volume/homes"
)

// advanceRestore does the next thing in a rollout that has yet to start its services on the restored data, and reports
// whether there may be more. The service planner stops the tasks, and the volume planner swaps the volumes.
func advanceRestore(ctx context.Context, d control.Draft, stack *cluster.Stack, view *rollout.View, room *int) bool {
	snap, r := d.State(), stack.Rollout.Restore
	if t := FindSuccessor(snap, stack); t != nil {
		stop(d, stack, view, t)
		return true
	}
	if r.HasSwapped() {
		return finishRestore(ctx, d, stack, view, room)
	}

	if t := cmp.Or(view.Failure(), view.FindChangedAccess(), findRevocation(snap, stack, view)); t != nil {
		t.GoesBack = view.FailBeforeChanges("", "").GoesBack // the earlier revision is untouched, whatever the cause
		stop(d, stack, view, t)
		return true
	}

	next, isDraining := r.Phase, false
	isFetched, err := judgeFetches(snap, stack)
	isReady := r.Phase == cluster.PhaseFetching && isFetched && stack.Rollout.Preparation == nil
	switch {
	case isReady && mayHaveRequests(snap, stack.ID):
		isDraining = true
	case isReady:
		next = cluster.PhaseStopping
	case r.Phase == cluster.PhaseStopping && !hasRunningTask(snap, stack.ID):
		next = cluster.PhaseSwapping
	}

	// The fetch may have taken hours, in which a port was taken or a policy changed.
	hasMoved := next != r.Phase || isDraining != r.IsDraining
	if err == nil && hasMoved {
		err = rehearseChanges(ctx, d, stack) // also tries the placement, while there are tasks to stop
	}
	if err != nil {
		reason := fmt.Sprintf("%.500s. No data was replaced: fix the cause, and repeat the command", err)
		stop(d, stack, view, view.FailBeforeChanges("", reason))
		return true
	}

	if isReady && !r.IsDraining { // the first tasks are about to stop
		r.ServedPorts = listServedPorts(snap, stack.ID)
		for _, s := range snap.StackServices(stack.ID) {
			d.EditService(s.ID, snap.NoteStop)
		}
	}

	r.Phase, r.IsDraining = next, isDraining
	return hasMoved
}

// listServedPorts returns the value of [cluster.DataRestore.ServedPorts]. Earlier tasks count too, because the restore
// may go back to a version with other ports.
func listServedPorts(snap *store.Snapshot, stack string) map[string][]uint16 {
	all := map[string][]uint16{}
	for _, s := range snap.StackServices(stack) {
		var ports []uint16
		for t := range snap.TasksByService(s.ID) {
			if !t.RunningAt.IsZero() {
				ports = append(ports, t.ListServedPorts()...)
			}
		}

		if len(ports) > 0 {
			slices.Sort(ports)
			all[s.ID] = slices.Compact(ports)
		}
	}
	return all
}

// mayHaveRequests reports whether a visitor may still send a request to a task of the stack, or wait for its answer.
func mayHaveRequests(snap *store.Snapshot, stack string) bool {
	for _, s := range snap.StackServices(stack) {
		for t := range snap.TasksByService(s.ID) {
			if snap.MayBeRunning(t) && intent.MayHaveVisitors(s, t) {
				return true
			}
		}
	}
	return false
}

// judgeFetches reports whether all nodes have the data for the swap, or returns why there will be no swap.
func judgeFetches(snap *store.Snapshot, stack *cluster.Stack) (isFetched bool, _ error) {
	isFetched = true
	for _, swap := range stack.Rollout.Restore.Volumes {
		v, exists := store.Get[*cluster.Volume](snap, swap.ID)
		var err error
		switch {
		case exists && v.Moving != nil && v.Moving.ID == swap.Move:
			err = restorepoint.CheckUnshared(snap, stack.ID, v)
		case exists && v.LastMove != nil && v.LastMove.ID == swap.Move:
			err = errors.New(v.LastMove.Err)
		default:
			err = errors.New("another command has changed the volume")
		}
		if err != nil {
			return false, fmt.Errorf("volume %s cannot be restored: %w", swap.Name, err)
		}

		report := v.Reports[v.Moving.To]
		isFetched = isFetched && report.Move == swap.Move && report.Done == cluster.StepLast && report.MoveErr == ""
	}
	return isFetched, nil
}

// hasRunningTask reports whether a task of the stack runs or may yet start. Tasks on nodes that are down do not count.
func hasRunningTask(snap *store.Snapshot, stack string) bool {
	for _, s := range snap.StackServices(stack) {
		for t := range snap.AllTasksOf(s.ID) {
			mayStart := t.WantsToRun() && !t.Ended()
			if mayStart || snap.MayBeRunning(t) {
				return true
			}
		}
	}
	return false
}

// rehearseChanges returns an error if a service would be refused its spec after the swap, or get no node.
func rehearseChanges(ctx context.Context, d control.Draft, stack *cluster.Stack) error {
	rehearsal, room := d.Scratch(), math.MaxInt
	stack = stack.Clone().(*cluster.Stack)
	stack.Rollout.Restore.Phase = cluster.PhaseInstalling

	for { // each round completes a change, or is the last
		view := rollout.NewView(rehearsal.State(), stack, d.Now())
		switch hasMoved, refused := makeMoves(ctx, rehearsal, stack, view, view.Moves(), &room); {
		case hasMoved:
		case refused != nil:
			return errors.New(refused.Reason)
		default:
			return restorepoint.CheckRestart(rehearsal.State(), stack.ID, d.Now())
		}
	}
}

// finishRestore gives the stopped services their specs, and starts them once every node has its data in place.
func finishRestore(ctx context.Context, d control.Draft, stack *cluster.Stack, view *rollout.View, room *int) bool {
	hasMoved, failure := makeMoves(ctx, d, stack, view, view.Moves(), room)
	if hasMoved {
		return true
	}

	isInstalled, err := judgeInstallation(d.State(), stack.Rollout.Restore)
	if !isInstalled {
		return false
	}
	if err != nil {
		failure = &rollout.Failure{State: cluster.RevisionFailed, Reason: err.Error()}
	}
	if failure != nil {
		failure.Reason += ". The restore is incomplete: restore the stack again"
		stop(d, stack, view, failure)
		return true
	}

	// Until its wait for hooks has ended, a service would start with the template that it had before.
	services := d.State().StackServices(stack.ID)
	isStoppingHook := func(s *cluster.Service) bool { return s.HookWait != nil && s.HookWait.Abandoned }
	if !view.IsWritten() || slices.ContainsFunc(services, isStoppingHook) {
		return false
	}

	for _, s := range services {
		d.EditService(s.ID, forgetEarlierStarts)
	}
	d.Put(func(tx *store.Tx) { control.ReinstateGeneratedSecrets(tx, stack.ID) })

	if restored := &stack.Latest().Restore; restored.Before != 0 {
		restored.IsDone = true
	}

	// Failures from before the restore must not count against it.
	stack.Rollout.Restore.Phase, stack.Rollout.StartedAt = cluster.PhaseStarting, d.Now()
	return true
}

// forgetEarlierStarts lets a service start like a new one: after its dependencies, and without a previous spec. Its own
// failure action would return to code that does not fit the data.
func forgetEarlierStarts(s *cluster.Service) {
	if s.KeepsPrevious() || s.JobStatus != nil {
		return
	}

	transition.Forget(s)
	for _, dependency := range s.Dependencies() {
		if !dependency.MustComplete() { // migrations do not run again
			s.Met = slices.DeleteFunc(s.Met, func(met string) bool { return met == dependency.String() })
		}
	}
}

// judgeInstallation reports whether no volume waits for its node any more. The error names a volume that will never
// have its restored data.
func judgeInstallation(snap *store.Snapshot, r *cluster.DataRestore) (isOver bool, err error) {
	for _, swap := range r.Volumes {
		switch v, exists := store.Get[*cluster.Volume](snap, swap.ID); {
		case !exists:
			err = fmt.Errorf("volume %s was given up after the swap", swap.Name)
		case wasReplacedAgain(v, swap):
			err = fmt.Errorf("volume %s got other data after the swap", swap.Name)
		case v.HomeReport().Epoch == 0:
			return false, nil
		case v.HomeReport().Missing:
			err = fmt.Errorf("%s has lost the restored data of volume %s", homes.Hostname(snap, v.Home), swap.Name)
		}
	}
	return true, err
}

// wasReplacedAgain reports whether a recovery or another restore has followed a volume's swap.
func wasReplacedAgain(v *cluster.Volume, swap cluster.VolumeSwap) bool {
	last := v.LastMove
	return last != nil && last.ID != swap.Move && last.Err == "" && last.Source != cluster.SourceHome
}
