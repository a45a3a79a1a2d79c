// Package intent says what a service should be doing now, why, and until when that is planned. A service can lack its
// tasks for many reasons, and most of them are no failure. Whoever must tell the two apart asks [Of], and reads its own
// column of the table in effects.go. See docs/internals/design/rollouts.md.
//
// The package is pure and stores nothing. It does not say whether the tasks work: package status adds that.
//
// To add a state, add a [Reason], its case in [Of], and its row in the table.
package intent

import (
	"iter"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
)

// Reason is what Shoal is doing with a service. Its values are part of the API.
type Reason string

// The reasons. If several apply, [Of] returns the first.
const (
	// Restoring means that the service is stopped while a restore replaces its stack's data.
	Restoring Reason = "restoring"
	// CheckingWrites means that a failed release is stopped, so that its volumes can be scanned before a rollback.
	CheckingWrites Reason = "checking-writes"
	// Stopped means that a user has scaled the service to zero.
	Stopped Reason = "stopped"
	// FallingAsleep means that the tasks still run, and that new requests already wait.
	FallingAsleep Reason = "falling-asleep"
	Asleep        Reason = "asleep"
	// Waking includes the wait for memory, and for the stack's turn to start.
	Waking Reason = "waking"
	// MovingData means that a task is stopped while its volume moves to another node, or is restored.
	MovingData Reason = "moving-data"
	// Rebooting means that a task waits for its node, which is down within the window of a reboot or an upgrade.
	Rebooting Reason = "rebooting"
	// WaitingForHooks means that a task waits for a pre-start hook, or for a service that it depends on.
	WaitingForHooks Reason = "waiting-for-hooks"
	// Replacing means that a task is starting for the first time, or in place of a task that Shoal has stopped.
	Replacing Reason = "replacing"
	// InMaintenance means that the tasks should run, while visitors get the stack's maintenance page.
	InMaintenance Reason = "in-maintenance"
	// Serving means that the tasks should run. If one does not, that is a failure.
	Serving Reason = "serving"
)

// Intent is what a service should be doing.
type Intent struct {
	Reason Reason
	// Until is when a planned outage becomes a failure, in swarm time. It is zero if the outage has no deadline.
	Until time.Time `json:",omitzero"`
	// Trouble says why the outage is no longer as planned, such as "node a is down". It is empty while all goes well.
	Trouble string `json:",omitempty"`
	// IsInMaintenance is set whatever the Reason is, since a stack in maintenance is still deployed, restored and put
	// to sleep.
	IsInMaintenance bool `json:",omitempty"`
}

// Records is the part of a store's snapshot that this package reads. The client reads intents too, and links no store.
type Records interface {
	TasksByService(id string) iter.Seq[*cluster.Task]
	Node(id string) (*cluster.Node, bool)
	StackOf(*cluster.Service) *cluster.Stack
	Maintenance(stack string) *cluster.Maintenance
	VolumesByName(name string) iter.Seq[*cluster.Volume]
	MovingVolumes() iter.Seq[*cluster.Volume]
}

// Of returns the intent for a service. now is in swarm time. It takes time in proportion to the service's tasks.
func Of(r Records, s *cluster.Service, now time.Time) Intent {
	in := findOutage(r, s, now)
	in.IsInMaintenance = r.Maintenance(s.Spec.Labels[cluster.LabelStack]) != nil

	isOverdue := !in.Until.IsZero() && !now.Before(in.Until)
	switch {
	case in.Reason == Serving && in.IsInMaintenance:
		in.Reason = InMaintenance
	case in.Trouble == "" && isOverdue:
		in.Trouble = "it takes longer than planned"
	}
	return in
}

func findOutage(r Records, s *cluster.Service, now time.Time) Intent {
	switch reason := Order(r, s); reason {
	case Restoring:
		return judgeRestore(r, s)
	case CheckingWrites:
		return judgeWriteCheck(r, s)
	case FallingAsleep, Asleep, Waking:
		return judgeSleep(r, s, reason)
	case Stopped:
		return Intent{Reason: Stopped}
	}
	return judgeStarts(r, s, now)
}

// Order returns the reason if a user or the service's stack has taken the whole service out of use, and else Serving.
// It agrees with [Of] on those reasons, and reads no task, so that a planner can afford it.
func Order(r Records, s *cluster.Service) Reason {
	switch stack := r.StackOf(s); {
	case stack.IsStoppedForRestore(), stack.IsDrainingForRestore() && IsEntry(s):
		return Restoring
	case slices.Contains(listChecked(stack), s.ID):
		return CheckingWrites
	case s.Spec.Mode.Replicated != nil && s.Replicas() == 0:
		return Stopped
	}
	return OfSleep(s)
}

// GivesSameOrders reports whether two versions of a stack's record mean the same to [Order]. Either may be nil.
func GivesSameOrders(a, b *cluster.Stack) bool {
	return a.IsStoppedForRestore() == b.IsStoppedForRestore() &&
		a.IsDrainingForRestore() == b.IsDrainingForRestore() &&
		slices.Equal(listChecked(a), listChecked(b))
}

// listChecked returns the IDs of the services that the stack's write check wants stopped.
func listChecked(stack *cluster.Stack) []string {
	if check := stack.ActiveWriteCheck(); check != nil {
		return check.Stopping
	}
	return nil
}

// OfSleep returns the reason as far as the service's sleep decides it, and Serving if the service is awake. It is for
// those who must wait for the end of a sleep, whatever else keeps the service stopped.
func OfSleep(s *cluster.Service) Reason {
	switch {
	case !s.Sleep.IsDormant():
		return Serving
	case s.Sleep.Is(sleep.Settling):
		return FallingAsleep
	case s.IsAsleep():
		return Asleep
	}
	return Waking
}

// IsAboutSleep reports whether the service is falling asleep, asleep or waking.
func (r Reason) IsAboutSleep() bool { return r == FallingAsleep || r == Asleep || r == Waking }

// FindRestoredStack returns the stack of a record that is a stack or a volume in a restore, or else "". The edge must
// have such a stack's maintenance page before its services stop. o may be nil.
func FindRestoredStack(o cluster.Object) (stack string) {
	switch o := o.(type) {
	case *cluster.Stack:
		if o.ActiveRestore() != nil {
			stack = o.ID
		}
	case *cluster.Volume:
		if o.Moving != nil && o.Moving.Source == cluster.SourceBackup {
			_, stack = o.Subject()
		}
	}
	return stack
}

// IsEntry reports whether visitors' requests enter the stack at the service, so that it must finish them before the
// services behind it stop. A published port alone is no sign of that, because a database may have one too.
func IsEntry(s *cluster.Service) bool {
	return s.WantsEdge() || (len(cluster.PublishedTargets(&s.Spec)) > 0 && len(s.Dependencies()) > 0)
}

// MayHaveVisitors reports whether a visitor may still send a request to a running task of the service, or wait for its
// answer. A task is released once the edge's requests have ended, but its node then waits for those at its ports.
func MayHaveVisitors(s *cluster.Service, t *cluster.Task) bool {
	return IsEntry(s) && (t.WantsToRun() || t.Draining() || len(cluster.PublishedTargets(&s.Spec)) > 0)
}
