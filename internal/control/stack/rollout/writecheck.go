package rollout

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/stack/datasafety"
)

// Package datasafety judges a failed release by the last reports of its tasks. While its verdict is open, because tasks
// still run or a start copy must be restored, a [cluster.WriteCheck] comes between the failure and the undo:
//
//  1. The nodes scan the volumes. A service whose verdict is settled by that is not disturbed.
//  2. The tasks of the other services stop, and their nodes scan again, since a program may write as it exits.
//  3. If nobody can have seen a service's writes, its volumes get their start copies.
//  4. The undo decides with those reports. See docs/internals/design/rollbacks.md.

const (
	// scanTimeout is how long a node may take to answer a request for a scan, or to report one after a stop.
	scanTimeout = 30 * time.Second
	// restoreTimeout is how long a stopped service waits for the restore of its start copies.
	restoreTimeout = 10 * time.Minute
)

// BeginWriteCheck returns the check that must precede the undo of a failure, or nil if the undo can decide at once.
func (v *View) BeginWriteCheck(t *Failure) *cluster.WriteCheck {
	if !t.GoesBack || v.Activity() != ChangingServices {
		return nil
	}

	check := &cluster.WriteCheck{Service: t.Service, Reason: t.Reason, AskedAt: v.now}
	for _, name := range v.Undo(t).undecided {
		if s := v.services[name]; v.changes[name] != nil && v.mayYetGoBack(s) {
			check.Services = append(check.Services, s.ID)
		}
	}

	if len(check.Services) == 0 {
		return nil
	}
	return check
}

// judgeChange returns the verdict on a changed service's rollback to its spec from before the rollout.
func (v *View) judgeChange(s *cluster.Service) datasafety.Verdict {
	c := v.changes[s.Spec.Name]
	return v.judgeData(c, c.Before)
}

// mayYetGoBack reports whether a write check could still allow the rollback of a changed service.
func (v *View) mayYetGoBack(s *cluster.Service) bool {
	if s.KeepsPrevious() || s.JobStatus != nil {
		return false
	}

	isOutOfReach := func(t *cluster.Task) bool {
		n, ok := v.snap.Node(t.NodeID)
		canScan := ok && !n.IsStopped() && !n.IsDownFor(t.ID)
		return !canScan || (t.WantsToRun() && !t.MatchesService(s))
	}

	verdict := v.judgeChange(s)
	return verdict.IsOpen && !slices.ContainsFunc(verdict.Unfinished, isOutOfReach)
}

// ServicesToStop returns the IDs of the services that may go back after their first scans. isDue is false until all
// scans are over, and once the services were told to stop.
func (v *View) ServicesToStop() (ids []string, isDue bool) {
	check := v.rollout.WriteCheck
	if !check.StoppingAt.IsZero() {
		return nil, false
	}

	owesScan := func(t *cluster.Task) bool { return t.HasStarted() && t.Writes() == nil }
	for _, s := range v.listServices(check.Services) {
		switch verdict := v.judgeChange(s); {
		case !v.mayYetGoBack(s):
		case !slices.ContainsFunc(verdict.Unfinished, owesScan) && !verdict.AwaitsCopy:
			ids = append(ids, s.ID)
		case !v.hasPassed(check.AskedAt.Add(scanTimeout)):
			return nil, false
		}
	}
	return ids, true
}

// StartCopiesToRestore returns what must go back before the undo, once all tasks of a write check have stopped.
func (v *View) StartCopiesToRestore() (copies []datasafety.StartCopy) {
	if !v.haveCheckedTasksStopped() {
		return nil
	}

	for _, s := range v.listServices(v.rollout.WriteCheck.Stopping) {
		verdict := v.judgeChange(s)
		isCertain := len(verdict.Unfinished) == 0 && !verdict.AwaitsCopy && len(v.listMayRun(s)) == 0
		if isCertain && len(verdict.StartCopy.Volumes) > 0 {
			copies = append(copies, verdict.StartCopy)
		}
	}
	return copies
}

func (v *View) isReturningData(s *cluster.Service) bool {
	return datasafety.IsReturningData(v.snap, v.stack, s)
}

// isWriteCheckOver reports whether the undo can decide.
func (v *View) isWriteCheckOver() bool {
	if !v.haveCheckedTasksStopped() || len(v.StartCopiesToRestore()) > 0 {
		return false
	}

	check := v.rollout.WriteCheck
	isReturning := slices.ContainsFunc(v.listServices(check.Stopping), v.isReturningData)
	return !isReturning || v.hasPassed(check.StoppingAt.Add(restoreTimeout))
}

// haveCheckedTasksStopped reports whether the stopped tasks have made their last reports, or have missed their time.
func (v *View) haveCheckedTasksStopped() bool {
	check := v.rollout.WriteCheck
	if check.StoppingAt.IsZero() {
		return false
	}

	for _, s := range v.listServices(check.Stopping) {
		for _, t := range slices.Concat(v.judgeChange(s).Unfinished, v.listMayRun(s)) {
			if !v.hasPassed(check.StoppingAt.Add(reconcile.LongestStop(t) + scanTimeout)) {
				return false
			}
		}
	}
	return true
}

// listMayRun returns the service's tasks that were told to start, and have not ended. They may have run without a report.
func (v *View) listMayRun(s *cluster.Service) []*cluster.Task {
	return slices.DeleteFunc(v.tasksOf(s.Spec.Name), func(t *cluster.Task) bool {
		return !t.OccupiesNode() || t.DesiredState == swarm.TaskStateReady
	})
}

// listServices returns those of the rollout's changed services that have the given IDs. It leaves out what a user has
// stopped, since its volumes may be under repair.
func (v *View) listServices(ids []string) (services []*cluster.Service) {
	for _, c := range v.rollout.Changes {
		if s := v.services[c.Name]; s != nil && slices.Contains(ids, s.ID) && !s.WasStoppedDuring(v.rollout) {
			services = append(services, s)
		}
	}
	return services
}

// findFailureAfterWriteCheck returns the failure that has begun the write check, once that is over, and else nil.
func (v *View) findFailureAfterWriteCheck() *Failure {
	check := v.rollout.WriteCheck
	t := v.findManualChange()
	if t == nil && v.isAffectedByStop(check.Service) { // the stop of another service must not prevent its rollback
		t = v.findStop()
	}
	if t != nil || !v.isWriteCheckOver() {
		return t
	}

	return &Failure{
		State:    cluster.RevisionFailed,
		Service:  check.Service,
		Reason:   check.Reason,
		GoesBack: true,
	}
}

// describeWriteCheckWait is [View.WaitsFor] during a write check.
func (v *View) describeWriteCheckWait(name string) string {
	if s := v.services[name]; s == nil || !slices.Contains(v.rollout.WriteCheck.Services, s.ID) {
		return ""
	}
	if v.isReturningData(v.services[name]) {
		return "its data from before the release"
	}
	return "a check of its volumes, before the rollback"
}
