// Package rollout decides how a stack comes to its latest revision. It only reads snapshots: package stack makes the
// changes, with all the checks of a user's request. See docs/internals/design/rollouts.md.
//
//  1. A submission passes the checks of its plan, and becomes a [cluster.Rollout] with a change for each service that
//     differs ([Order]).
//  2. The leader takes a [View] whenever the stack's services or tasks change. After the preparation and the checkpoint
//     ([Activity]), it makes the [View.Moves] whose turn has come. A service keeps its old spec until its turn, so a
//     restart cannot start the new code early. A job whose dependency stalls goes ahead, or runs again ([View.Reruns]).
//  3. A service with hooks or canaries gets its template first ([Interim]). Packages hooks and service run them. It
//     gets its ports, routes and replicas when they have passed.
//  4. The services that did not change must still pass their health checks, and the routes must still answer
//     ([View.TasksToRecheck]).
//  5. [View.Failure] ends the rollout, after a check of the volumes ([View.BeginWriteCheck]) and the moves of
//     [View.Undo]. Otherwise the revision is live once all is up.
//
// The scenario files in testdata pin these decisions.
package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// View is a stack's rollout at one moment.
type View struct {
	// ChangesAt is when a verdict may change although no record does, or zero. [View.Failure] adds its deadlines.
	ChangesAt time.Time

	snap     *store.Snapshot
	now      time.Time
	stack    *cluster.Stack
	rollout  *cluster.Rollout
	changes  map[string]*cluster.ServiceChange
	services map[string]*cluster.Service
	verdicts map[string]status.Verdict
	// hasFallback means that a revision has been live since the stack was last down, so there is one to go back to.
	hasFallback bool
	// isDormant means that a service is asleep, or on its way there or back.
	isDormant bool
}

// NewView returns the view of a stack, with a verdict on each of its services. The stack need not have a rollout.
func NewView(snap *store.Snapshot, stack *cluster.Stack, now time.Time) *View {
	v := &View{
		snap:     snap,
		now:      now,
		stack:    stack,
		rollout:  stack.Rollout,
		changes:  map[string]*cluster.ServiceChange{},
		services: map[string]*cluster.Service{},
		verdicts: map[string]status.Verdict{},
	}
	if v.rollout == nil {
		v.rollout = &cluster.Rollout{}
	}
	for _, c := range v.rollout.Changes {
		v.changes[c.Name] = c
	}
	v.hasFallback = slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool {
		return o.WasLive && !o.WasTakenDown
	})

	patience := status.Patience{Since: now.Add(-status.RecentTime), Exits: status.DeployExits}
	if stack.IsRollingOut() {
		patience.Since = v.rollout.StartedAt
	}

	var together []status.Service // those for which another's program may be waiting
	for _, s := range snap.StackServices(stack.ID) {
		v.services[s.Spec.Name] = s
		v.isDormant = v.isDormant || intent.OfSleep(s).IsAboutSleep()
		c, judged := v.changes[s.Spec.Name], status.FromRecords(snap, s)
		isBystander := c == nil || c.Progress == cluster.ChangeWaits ||
			stack.Latest().WentBack && stack.Latest().Service != c.Name
		if isBystander && status.HasUpdateState(&s.Service, swarm.UpdateStateRollbackCompleted) {
			judged.IgnoreUpdate() // that failure was another revision's, or another service's
		}
		if (isBystander || !stack.IsRollingOut()) && status.HasHealedRestart(snap, s, now) {
			judged.IgnoreUpdate()
		}

		if s.KeepsPrevious() || c != nil && c.Progress == cluster.ChangeWaits {
			v.verdicts[s.Spec.Name] = status.Judge(judged, now, patience)
		} else {
			together = append(together, judged)
		}
	}

	for i, verdict := range status.JudgeAll(together, now, patience) {
		v.verdicts[together[i].Spec.Name] = verdict
		v.ChangesAt = order.Earliest(v.ChangesAt, verdict.ChangesAt)
	}

	if stack.IsRollingOut() && v.isDormant {
		v.judgeWaking()
	}
	if stack.IsRollingOut() && v.Activity() == ChangingServices {
		v.reviseVerdicts()
	}
	return v
}

// hasPassed reports whether a deadline has passed. If not, it sets [View.ChangesAt], so that the leader takes a new
// view at the deadline.
func (v *View) hasPassed(deadline time.Time) bool {
	if v.now.Before(deadline) {
		v.ChangesAt = order.Earliest(v.ChangesAt, deadline)
		return false
	}
	return true
}

// tasksOf returns the replicas and canaries that have a service's current spec, the newest first.
func (v *View) tasksOf(name string) []*cluster.Task {
	s := v.services[name]
	if s == nil {
		return nil
	}

	tasks := slices.SortedFunc(v.snap.TasksByService(s.ID), status.NewestFirst)
	return slices.DeleteFunc(tasks, func(t *cluster.Task) bool { return !t.MatchesService(s) })
}

// Verdict returns the judgement of a service, which is zero if it does not exist.
func (v *View) Verdict(name string) status.Verdict { return v.verdicts[name] }

// Move is the next write for one service's change. A change with hooks or canaries takes several moves.
type Move struct {
	*cluster.ServiceChange
	To cluster.Progress
	// IsGated means that the service goes on waiting after its hooks, until the earlier stages are done.
	IsGated bool
}

// work returns the changes that are being made: those of the revision, or those that undo it.
func (v *View) work() []*cluster.ServiceChange {
	if len(v.rollout.Undo) > 0 {
		return v.rollout.Undo
	}
	return v.rollout.Changes
}

func (v *View) isStaged() bool { return v.rollout.IsStaged && len(v.rollout.Undo) == 0 }

// listDueMoves returns the moves whose turn has come, in order.
func (v *View) listDueMoves() (moves []Move) {
	pruned := v.Prunings()
	if len(pruned) > 0 && (!v.isStaged() || len(v.listUnfinished()) == 0) {
		return pruned
	}

	for _, c := range v.work() {
		if c.Spec == nil || c.Progress == cluster.ChangeMade || !v.findTurn(c).hasCome() {
			continue
		}

		move := v.nextMove(c)
		yielding := slices.DeleteFunc(slices.Clone(pruned), func(p Move) bool {
			return !TakesVolume(v.specBefore(c), c.Spec, p.Before) &&
				(move.To != cluster.ChangeMade || !competes(c.Spec, p.Before))
		})
		if len(yielding) > 0 {
			return yielding
		}
		if v.findFormerWriter(c) == "" {
			moves = append(moves, move)
		}
	}
	return moves
}

// Pending returns the changes that have not been made.
func (v *View) Pending() []*cluster.ServiceChange {
	return slices.DeleteFunc(slices.Clone(v.work()), func(c *cluster.ServiceChange) bool {
		return c.Progress == cluster.ChangeMade
	})
}

// Prunings returns the removals that have not been made.
func (v *View) Prunings() (moves []Move) {
	for _, c := range v.Pending() {
		if c.Spec == nil {
			moves = append(moves, Move{ServiceChange: c, To: cluster.ChangeMade})
		}
	}
	return moves
}

func (v *View) nextMove(c *cluster.ServiceChange) Move {
	switch {
	case !v.isStaged():
	case c.HasHooks && c.Progress < cluster.ChangeInHooks:
		isNew := v.specBefore(c) == nil // its first tasks must be made with its ports
		return Move{ServiceChange: c, To: cluster.ChangeInHooks, IsGated: isNew || v.findEarlierStage(c) != ""}
	case c.HasCanaries && c.Progress < cluster.ChangeInCanary:
		return Move{ServiceChange: c, To: cluster.ChangeInCanary}
	}
	return Move{ServiceChange: c, To: cluster.ChangeMade}
}

// turn says why the next move of a change has to wait. The zero value means that it need not.
type turn struct {
	// isBusy means that the service's own hooks or canaries are under way.
	isBusy bool
	// waitsFor describes the other services for which it waits.
	waitsFor string
}

func (t turn) hasCome() bool { return t == turn{} }

func (v *View) findTurn(c *cluster.ServiceChange) turn {
	switch {
	case !v.isStaged():
		return turn{}
	case v.isBusy(c):
		return turn{isBusy: true}
	case c.Progress == cluster.ChangeInCanary: // its canaries have been promoted
		return turn{}
	case c.Progress == cluster.ChangeInHooks: // its hooks have passed
		return turn{waitsFor: v.findEarlierStage(c)}
	}

	unready := slices.DeleteFunc(slices.Clone(c.After), func(name string) bool {
		// The first tasks of new services wait for each other by their conditions, and need no monitor period between.
		d := v.changes[name]
		areBothNew := c.ID == "" && d.Progress == cluster.ChangeMade && d.Before == nil
		return v.hasFinished(d) || areBothNew || v.waitsForItsClients(d)
	})
	waitsFor := listSome(unready)
	if !isMigration(c) {
		waitsFor = cmp.Or(waitsFor, v.findEarlierStage(c))
	}

	switch {
	case waitsFor != "" && !v.mayEndStall(c):
		return turn{waitsFor: waitsFor}
	case isMigration(c):
		return turn{waitsFor: v.findEarlierMigration()}
	}
	return turn{}
}

// isBusy reports whether the service's own hooks or canaries are under way.
func (v *View) isBusy(c *cluster.ServiceChange) bool {
	s := v.services[c.Name]
	switch {
	case s == nil || s.Spec.Mode.Replicated != nil && s.Replicas() == 0 && s.UpdateStatus == nil:
		return false
	case c.Progress == cluster.ChangeInHooks:
		return s.HookWait != nil && !s.HookWait.HasPassed()
	}
	return c.Progress == cluster.ChangeInCanary && s.AwaitsPromotion()
}

// findEarlierStage returns the migrations or canaries of other services that keep a change from its replicas, or "".
func (v *View) findEarlierStage(c *cluster.ServiceChange) string {
	isOwn := func(name string) bool { return name == c.Name }
	migrations, canaries := v.listOpen()
	migrations = slices.DeleteFunc(migrations, isOwn)
	if len(migrations) > 0 && isAfter(c.Stage, cluster.StageHooks) {
		return "the steps of " + listSome(migrations)
	}
	if len(canaries) > 0 && isAfter(c.Stage, cluster.StageCanaries) {
		return "the canaries of " + listSome(canaries)
	}
	return ""
}

// listOpen names the services whose migrations have yet to succeed, and those whose canaries have yet to be promoted.
func (v *View) listOpen() (migrations, canaries []string) {
	for _, c := range v.rollout.Changes {
		if v.hasOpenMigrations(c) {
			migrations = append(migrations, c.Name)
		}
		if v.hasOpenCanaries(c) {
			canaries = append(canaries, c.Name)
		}
	}
	return migrations, canaries
}

func (v *View) hasOpenMigrations(c *cluster.ServiceChange) bool {
	switch s := v.services[c.Name]; {
	case c.IsAwaited:
		return !v.hasFinished(c)
	case !c.HasHooks:
		return false
	default:
		return c.Progress == cluster.ChangeWaits || s == nil || s.HookWait != nil && !s.HookWait.HasPassed()
	}
}

func (v *View) hasOpenCanaries(c *cluster.ServiceChange) bool {
	s := v.services[c.Name]
	return c.HasCanaries && (c.Progress != cluster.ChangeMade || s != nil && s.AwaitsPromotion() && s.Replicas() > 0)
}

// findEarlierMigration describes a migration that began before the rollout and may still run, or returns "".
func (v *View) findEarlierMigration() string {
	isEarlier := func(t *cluster.Task) bool {
		return t.SpecVersion <= v.rollout.BaseIndex && t.DesiredState != swarm.TaskStateReady && v.snap.MayBeRunning(t)
	}

	for _, c := range v.rollout.Changes {
		if slices.ContainsFunc(slices.Collect(v.snap.SideTasks(c.ID)), func(t *cluster.Task) bool {
			return t.IsHook() && isEarlier(t)
		}) {
			return fmt.Sprintf("an earlier step of %s, which 'shoal service rollback %[1]s' stops", c.Name)
		}

		s := v.services[c.Name]
		willEnd := c.IsAwaited && s != nil && !status.RestartsAlways(&s.Service)
		if willEnd && slices.ContainsFunc(slices.Collect(v.snap.TasksByService(s.ID)), isEarlier) {
			return fmt.Sprintf("the earlier run of %s, which 'shoal service rm %[1]s' stops", c.Name)
		}
	}
	return ""
}

// findFormerWriter describes a removed service that may still write to a volume which the change takes, or returns "".
func (v *View) findFormerWriter(c *cluster.ServiceChange) string {
	for _, other := range slices.Concat(v.rollout.Changes, v.rollout.Undo) {
		isRemoved := other.Spec == nil && other.Progress == cluster.ChangeMade
		if isRemoved && TakesVolume(v.specBefore(c), c.Spec, other.Before) &&
			slices.ContainsFunc(slices.Collect(v.snap.TasksByService(other.ID)), v.snap.MayBeRunning) {
			return "the end of " + other.Name
		}
	}
	return ""
}

// specBefore returns the spec that a service has until its change, or nil.
func (v *View) specBefore(c *cluster.ServiceChange) *swarm.ServiceSpec {
	if s := v.services[c.Name]; s != nil && c.Progress == cluster.ChangeWaits {
		return s.SpecInForce()
	}
	return c.Before
}

// hasFinished reports whether a change is made, and its service up.
func (v *View) hasFinished(c *cluster.ServiceChange) bool {
	if c.Progress != cluster.ChangeMade || c.Spec == nil {
		return c.Progress == cluster.ChangeMade
	}

	s := v.services[c.Name]
	return v.verdicts[c.Name].State == status.Up && (!c.IsAwaited || depends.HasCompleted(v.snap, s)) &&
		!service.AwaitsMesh(v.snap, s)
}

// listUnfinished names the services that are to be created or updated, and are not up yet.
func (v *View) listUnfinished() (names []string) {
	for _, c := range v.rollout.Changes {
		if c.Spec != nil && !v.hasFinished(c) {
			names = append(names, c.Name)
		}
	}
	return names
}

// IsMoving reports whether a service is still working on what the rollout has given it.
func (v *View) IsMoving() bool {
	return slices.ContainsFunc(v.work(), func(c *cluster.ServiceChange) bool {
		if len(v.rollout.Undo) > 0 {
			waits := c.Progress != cluster.ChangeMade && v.findFormerWriter(c) != ""
			s := v.services[c.Name]
			// A failed hook is listed only once the service has stopped waiting for it.
			isStoppingHook := s != nil && s.HookWait != nil && s.HookWait.Abandoned

			// The undo does not replace a task that was unready before the rollout, so its update may never end.
			isUpdating := v.verdicts[c.Name].State == status.Updating &&
				!slices.ContainsFunc(v.tasksOf(c.Name), readiness.IsOverdue)
			return waits || isStoppingHook || isUpdating
		}
		return v.isBusy(c) || c.Progress == cluster.ChangeMade && !v.hasFinished(c)
	})
}

// judgeProgress returns the state of a revision whose services are being changed.
func (v *View) judgeProgress() cluster.RevisionState {
	isDown := func(name string) bool { return v.services[name] != nil && v.verdicts[name].State != status.Up }
	switch migrations, canaries := v.listOpen(); {
	case len(migrations) > 0:
		return cluster.RevisionMigrating
	case len(canaries) > 0:
		return cluster.RevisionCanary
	case len(v.listUnfinished()) > 0, len(v.Prunings()) > 0, slices.ContainsFunc(v.rollout.Unchanged, isDown):
		return cluster.RevisionRolling
	case slices.ContainsFunc(v.listRechecked(), v.awaitsRecheck):
		return cluster.RevisionRolling
	}
	return cluster.RevisionLive
}

func listSome(names []string) string {
	return text.ListSome(names, 3)
}
