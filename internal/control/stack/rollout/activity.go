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

// activityRules answers the questions about a rollout for one [Activity]. Package stack advances each activity.
type activityRules interface {
	moves() []Move
	failure() *Failure
	waitsFor(service string) string
}

func (v *View) rules() activityRules {
	switch v.Activity() {
	case Preparing:
		return preparing{v}
	case Waking:
		return waking{v}
	case TakingCheckpoint:
		return takingCheckpoint{v}
	case Restoring:
		return restoring{v}
	case CheckingWrites:
		return checkingWrites{v}
	case Undoing:
		return undoing{v}
	}
	return changingServices{v}
}

// Moves returns what to do now, in order.
func (v *View) Moves() []Move { return v.rules().moves() }

// Failure returns why the rollout cannot go on, or nil.
func (v *View) Failure() *Failure { return v.rules().failure() }

// WaitsFor returns what keeps the rollout from a service, or "". The service's own hooks and canaries do not count.
func (v *View) WaitsFor(name string) string { return v.rules().waitsFor(name) }

// State returns the state of a revision that has no [View.Failure].
func (v *View) State() cluster.RevisionState {
	if v.Activity() != ChangingServices {
		return cluster.RevisionRolling
	}
	return v.judgeProgress()
}

// isWaiting reports whether the rollout has yet to complete the change of a service, which is not busy by itself.
func (v *View) isWaiting(name string) bool {
	c := v.changes[name]
	return c != nil && c.Progress != cluster.ChangeMade && !v.isBusy(c)
}

type preparing struct{ *View }

func (preparing) moves() []Move { return nil }

func (a preparing) failure() *Failure {
	return cmp.Or(a.findAnyInterference(), a.findFailedPull(a.rollout.Preparation))
}

func (a preparing) waitsFor(name string) string {
	if !a.isWaiting(name) {
		return ""
	}
	return "the image of " + listSome(a.rollout.Preparation.Services)
}

type waking struct{ *View }

func (waking) moves() []Move       { return nil }
func (a waking) failure() *Failure { return a.findAnyInterference() }

func (a waking) waitsFor(name string) string {
	if !a.isWaiting(name) {
		return ""
	}
	return "the stack to wake"
}

type takingCheckpoint struct{ *View }

func (takingCheckpoint) moves() []Move       { return nil }
func (a takingCheckpoint) failure() *Failure { return a.findAnyInterference() }

func (a takingCheckpoint) waitsFor(name string) string {
	if !a.isWaiting(name) {
		return ""
	}
	return "the checkpoint"
}

type changingServices struct{ *View }

func (a changingServices) moves() []Move {
	if a.findStop() != nil {
		return nil
	}
	return a.listDueMoves()
}

func (a changingServices) failure() *Failure {
	if t := a.findManualChange(); t != nil {
		return t
	}
	if stop := a.findStop(); stop != nil {
		return a.judgeAfterStop(stop)
	}
	return a.addOverlapHint(a.findFailedService())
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

func (a changingServices) waitsFor(name string) string {
	switch c := a.changes[name]; {
	case !a.isWaiting(name):
		return ""
	case c.Spec == nil: // services are pruned last
		return listSome(a.listUnfinished())
	default:
		return cmp.Or(a.findTurn(c).waitsFor, a.findFormerWriter(c))
	}
}

// restoring pulls the images beside the data. It writes the services after the swap, while they are stopped.
type restoring struct{ *View }

func (a restoring) moves() []Move {
	if a.rollout.Preparation != nil || !a.rollout.Restore.HasSwapped() {
		return nil
	}
	return a.listDueMoves()
}

func (a restoring) failure() *Failure {
	switch {
	case a.rollout.Preparation != nil:
		return preparing(a).failure()
	case !a.rollout.Restore.HasSwapped():
		return a.findAnyInterference()
	}
	return changingServices(a).failure()
}

func (a restoring) waitsFor(string) string { return a.describeRestoreWait() }

// undoing makes its changes side by side, and to their end whatever becomes of them.
type undoing struct{ *View }

func (a undoing) moves() []Move        { return a.listDueMoves() }
func (undoing) failure() *Failure      { return nil }
func (undoing) waitsFor(string) string { return "" }
