package rollout

import (
	"cmp"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// Activity is what a rollout is doing. Until it is [ChangingServices], no service gets the revision's spec, except in
// the last phase of a restore.
type Activity int

// The activities. A deploy takes the first four in this order, and skips those that it does not need.
const (
	// Preparing waits until the nodes have the new images.
	Preparing Activity = iota
	// Waking waits until a sleeping stack runs again. From there on its deploy is like any other, with old tasks to
	// fall back on and a database for its migrations.
	Waking
	// TakingCheckpoint waits until the nodes have copied the volumes.
	TakingCheckpoint
	// ChangingServices makes the changes, each when its [cluster.Stage] has come.
	ChangingServices
	// Restoring comes in place of the first three, and lasts until the services may start on the restored data.
	Restoring
	// CheckingWrites follows a failure if the undo depends on what running tasks have written.
	CheckingWrites
	// Undoing follows a failure.
	Undoing
)

// Activity returns what the rollout is doing now.
func (v *View) Activity() Activity {
	switch r := v.rollout; {
	case r.Restore != nil && r.Restore.Phase != cluster.PhaseStarting:
		return Restoring
	case len(r.Undo) > 0:
		return Undoing
	case r.WriteCheck != nil:
		return CheckingWrites
	case r.Preparation != nil:
		return Preparing
	case v.isDormant:
		return Waking
	case r.Checkpoint != nil && !r.Checkpoint.IsDone:
		return TakingCheckpoint
	}
	return ChangingServices
}

// Moves returns what to do now, in order. Only the changes of services, a restore and an undo have moves.
func (v *View) Moves() []Move {
	var isDue bool
	switch v.Activity() {
	case ChangingServices:
		isDue = v.findStop() == nil
	case Restoring: // it writes the services after the swap, while they are stopped
		isDue = v.rollout.Preparation == nil && v.rollout.Restore.HasSwapped()
	case Undoing:
		isDue = true
	}

	if !isDue {
		return nil
	}
	return v.listDueMoves()
}

// Failure returns why the rollout cannot go on, or nil.
func (v *View) Failure() *Failure {
	switch activity := v.Activity(); {
	case activity == Undoing: // an undo makes all its changes, whatever becomes of them
		return nil
	case activity == CheckingWrites:
		return v.findFailureAfterWriteCheck()
	case v.rollout.Preparation != nil: // a restore pulls its images while it fetches the data
		return cmp.Or(v.findAnyInterference(), v.findFailedPull(v.rollout.Preparation))
	case activity == Waking, activity == TakingCheckpoint, activity == Restoring && !v.rollout.Restore.HasSwapped():
		return v.findAnyInterference()
	}

	if t := v.findManualChange(); t != nil {
		return t
	}
	if stop := v.findStop(); stop != nil {
		return v.judgeAfterStop(stop)
	}
	return v.addOverlapHint(v.findFailedService())
}

// WaitsFor returns what keeps the rollout from a service, or "". The service's own hooks and canaries do not count.
func (v *View) WaitsFor(name string) string {
	switch activity, c := v.Activity(), v.changes[name]; {
	case activity == Restoring:
		return v.describeRestoreWait()
	case activity == CheckingWrites:
		return v.describeWriteCheckWait(name)
	case activity == Undoing, c == nil, c.Progress == cluster.ChangeMade, v.isBusy(c):
		return ""
	case activity == Preparing:
		return "the image of " + listSome(v.rollout.Preparation.Services)
	case activity == Waking:
		return "the stack to wake"
	case activity == TakingCheckpoint:
		return "the checkpoint"
	case c.Spec == nil: // services are pruned last
		return listSome(v.listUnfinished())
	default:
		return cmp.Or(v.findTurn(c).waitsFor, v.findFormerWriter(c))
	}
}

// State returns the state of a revision that has no [View.Failure].
func (v *View) State() cluster.RevisionState {
	if v.Activity() != ChangingServices {
		return cluster.RevisionRolling
	}
	return v.judgeProgress()
}

// addOverlapHint adds to the reason of a failure that Shoal has run two instances of the service. t may be nil.
func (v *View) addOverlapHint(t *Failure) *Failure {
	if t == nil || v.changes[t.Service] == nil || v.services[t.Service] == nil {
		return t
	}

	s := v.services[t.Service]
	hint := cmp.Or(status.FindOverlapHint(s.UpdateStatus), status.ExplainOverlap(v.snap, s))
	if !strings.Contains(t.Reason, hint) {
		t.Reason += "\n" + hint
	}
	return t
}
