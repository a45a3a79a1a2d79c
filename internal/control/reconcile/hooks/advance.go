package hooks

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// waiter plans the next change of one service that waits for its hooks or dependencies.
type waiter struct {
	snap *store.Snapshot
	env  reconcile.Env
	svc  *cluster.Service
}

func (h waiter) advance() reconcile.Plan {
	switch held := h.svc.HookWait; {
	case held.Abandoned:
		return h.abandon()
	case held.Failed:
		return reconcile.Plan{}
	case held.HasPassed():
		return h.startNextHook()
	case held.Started > 0:
		return h.watchHook()
	}

	if plan, waits := h.awaitEarlierHooks(); waits {
		return plan
	}
	if h.svc.IsReverted() {
		return h.abandon()
	}
	if h.svc.HookWaitIsIdle() {
		return h.changeStatus(transition.Idle)
	}

	// The success of an awaited service's old version says nothing about the new one.
	for _, d := range h.svc.Dependencies() {
		if target, ok := h.snap.ResolveDependency(h.svc, d); ok && d.MustComplete() && wasRolledBackUnder(target, h.svc) {
			reason := "it waited for " + target.Spec.Name + ", which was rolled back"
			return planGroup("a dependency was rolled back", store.PutState(h.failed(h.svc, reason)))
		}
	}

	switch w := depends.FindWait(h.snap, h.svc); {
	case w.BlockedBy != "":
		reason := "it waits for " + w.BlockedBy + ", which has failed"
		return h.changeStatus(func(s *cluster.Service) { transition.Block(s, reason, h.env.Now) })
	case len(w.For) > 0:
		return h.note("waits for " + strings.Join(w.For, ", "))
	case len(h.svc.PreStartHooks()) > 0 && len(h.svc.UnmetDependencies()) > 0:
		return reconcile.Plan{} // placement would hold the hook back
	}

	return h.startNextHook()
}

// wasRolledBackUnder reports whether a rollback of target has begun since s began to wait.
func wasRolledBackUnder(target, s *cluster.Service) bool {
	back, held := target.UpdateStatus, s.UpdateStatus
	if back == nil || held == nil || back.StartedAt == nil || held.StartedAt == nil {
		return false
	}
	return strings.HasPrefix(string(back.State), "rollback_") && back.StartedAt.After(*held.StartedAt)
}

// awaitEarlierHooks reports whether a hook of an earlier update may still run. One that has not been let start is
// canceled; a migration that has begun is not interrupted.
func (h waiter) awaitEarlierHooks() (plan reconcile.Plan, waits bool) {
	for t := range h.snap.SideTasks(h.svc.ID) {
		switch {
		case !t.IsHook() || t.Ended():
		case t.DesiredState == swarm.TaskStateReady:
			return planGroup("the step is outdated", setDesiredState(t, swarm.TaskStateShutdown)), true
		case h.snap.MayBeRunning(t):
			return h.note("waits for " + cluster.DescribeHook(t) + " of an earlier update to end"), true
		}
	}

	return reconcile.Plan{}, false
}

// startNextHook creates the task of the next hook, or ends the wait for hooks if there is none.
func (h waiter) startNextHook() reconcile.Plan {
	number := h.svc.HookWait.Started + 1
	switch held := h.svc.HookWait; {
	case number <= len(h.svc.PreStartHooks()):
	case held.Gated && held.HasPassed():
		return reconcile.Plan{}
	case held.Gated && held.Started > 0:
		s := cluster.ShallowCopy(h.svc)
		transition.PassHook(s, h.env.Now)
		return planGroup("the hold waits for its stack", store.PutState(s))
	default:
		return planGroup("the hold has ended", store.PutState(h.released()))
	}

	t := cluster.NewHookTask(h.svc, number, h.env.NewID(), h.env.Now)
	t.DesiredState = swarm.TaskStateReady

	s := cluster.ShallowCopy(h.svc)
	transition.StartHook(s, t, h.env.Now)
	return planGroup(fmt.Sprintf("step %d begins", number), store.Create(t), store.PutState(s))
}

// watchHook lets the current hook start, and acts on its result.
func (h waiter) watchHook() reconcile.Plan {
	t, exists := store.Get[*cluster.Task](h.snap, h.svc.HookWait.Task)
	if !exists {
		return h.fail(fmt.Sprintf("pre_start hook %d failed: its task is gone", h.svc.HookWait.Started))
	}

	where := ""
	if t.NodeID != "" {
		where = " on " + homes.Hostname(h.snap, t.NodeID)
	}

	switch failure := Failure(h.snap, t); {
	case failure != "":
		return h.fail(cluster.DescribeHook(t) + " failed" + where + ": " + failure)
	case t.Status.State == swarm.TaskStateComplete:
		return h.startNextHook()
	case t.DesiredState == swarm.TaskStateReady && t.Status.State == swarm.TaskStateReady && !h.hasRival(t):
		// Writing the service makes this conflict with an update that has just outdated the hook.
		s := cluster.ShallowCopy(h.svc)
		transition.Report(s, cluster.DescribeHook(t)+where, h.env.Now)
		return planGroup("the step may start", setDesiredState(t, swarm.TaskStateComplete), store.PutState(s))
	}

	return reconcile.Plan{}
}

// hasRival reports whether a task has to stop before the hook starts: a replica that may write to one of its volumes,
// or an earlier hook whose node has returned. Package service stops both.
func (h waiter) hasRival(hook *cluster.Task) bool {
	for t := range h.snap.SideTasks(h.svc.ID) {
		if t.IsHook() && t.ID != hook.ID && h.snap.MayBeRunning(t) {
			return true
		}
	}

	for t := range h.snap.TasksByService(h.svc.ID) {
		mayWrite := h.snap.MayBeRunning(t) || t.WantsToRun() && !t.Ended()
		if mayWrite && t.DesiredState != swarm.TaskStateReady && homes.ContestsHook(h.snap, h.svc, t, hook) {
			return true
		}
	}
	return false
}

// Failure returns why the task of a hook has failed, or "" if it has succeeded or still may.
func Failure(snap *store.Snapshot, t *cluster.Task) string {
	reported := t.Status
	switch {
	case reported.State == swarm.TaskStateComplete, t.WantsToRun() && !t.Ended():
		return ""
	case reported.State == swarm.TaskStateFailed && reported.ContainerStatus != nil && reported.ContainerStatus.ExitCode != 0:
		_, reason, _ := strings.Cut(reported.Err, ")") // as in "task: non-zero exit (137): OOM killed"
		return fmt.Sprintf("exit %d%s", reported.ContainerStatus.ExitCode, reason)
	case reported.State == swarm.TaskStateFailed, reported.State == swarm.TaskStateRejected:
		return cmp.Or(reported.Err, string(reported.State))
	case t.NodeID != "" && !t.Ended() && !homes.IsUpFor(snap, t.NodeID, t.ID), reported.State == swarm.TaskStateOrphaned:
		return "its node was lost"
	}

	return "it was stopped"
}

// fail applies the update's failure action. No template may go on without its hooks, so "continue" pauses too.
func (h waiter) fail(reason string) reconcile.Plan {
	s := cluster.ShallowCopy(h.svc)
	mayGoBack := s.FailureAction() == swarm.UpdateFailureActionRollback && s.PreviousSpec != nil
	if mayGoBack && transition.GoBack(h.snap, s, transition.FailedHookOrCanary, cluster.UpdateMessage{Detail: reason},
		h.env.Now) {
		return planGroup("a step has failed: rolling back", append(h.failDependents("rolled back"), store.PutBoth(s))...)
	}
	return planGroup("a step has failed", store.PutState(h.failed(s, reason)))
}

// abandon ends a wait for hooks whose template was taken back, and stops its hook.
func (h waiter) abandon() reconcile.Plan {
	var changes []store.Change
	for t := range h.snap.SideTasks(h.svc.ID) {
		if t.IsHook() && t.WantsToRun() {
			changes = append(changes, setDesiredState(t, swarm.TaskStateShutdown))
		}
	}

	if h.svc.PreviousSpec == nil && status.HasUpdateState(&h.svc.Service, swarm.UpdateStateRollbackStarted) {
		s := h.failed(h.svc, "it was stopped by a rollback, and has no earlier version")
		return planGroup("the hold is stopped", append(changes, store.PutState(s))...)
	}

	changes = append(changes, store.PutState(h.released()))
	return planGroup("the hold is abandoned", slices.Concat(changes, h.failDependents("rolled back"))...)
}

// failDependents returns the changes that keep the services which wait for this one from going on without its hooks.
func (h waiter) failDependents(fate string) (changes []store.Change) {
	for s := range h.snap.WaitingServices() {
		isWaiting := s.HookWait != nil && s.HookWait.Started == 0 && !s.HookWait.Failed && !s.HookWait.Abandoned &&
			!s.HookWaitIsIdle()
		if !isWaiting || s.IsReverted() {
			continue
		}

		if slices.Contains(depends.FindWait(h.snap, s).For, h.svc.Spec.Name) {
			reason := "it waited for " + h.svc.Spec.Name + ", which was " + fate
			changes = append(changes, store.PutState(h.failed(s, reason)))
		}
	}

	return changes
}

// failed returns a copy of the service that goes on waiting until a user acts.
func (h waiter) failed(s *cluster.Service, reason string) *cluster.Service {
	s = cluster.ShallowCopy(s)
	transition.FailHookWait(s, reason, h.env.Now)
	return s
}

// released returns a copy of the service that waits no more.
func (h waiter) released() *cluster.Service {
	s := cluster.ShallowCopy(h.svc)
	transition.Release(s, h.env.Now)
	return s
}

// note writes into the service's status what the update is doing.
func (h waiter) note(activity string) reconcile.Plan {
	return h.changeStatus(func(s *cluster.Service) { transition.Report(s, activity, h.env.Now) })
}

// changeStatus plans a transition that concerns only the status, unless the service has that status already.
func (h waiter) changeStatus(change func(*cluster.Service)) reconcile.Plan {
	s := cluster.ShallowCopy(h.svc)
	change(s)
	if reflect.DeepEqual(s.UpdateStatus, h.svc.UpdateStatus) {
		return reconcile.Plan{}
	}
	return planGroup("the hold's status has changed", store.PutState(s))
}

func setDesiredState(t *cluster.Task, state swarm.TaskState) store.Change {
	c := cluster.ShallowCopy(t)
	c.DesiredState = state
	return store.PutSpec(c)
}
