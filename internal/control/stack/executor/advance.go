package executor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/stack/variables"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// MaxGroupSpecs bounds the bytes of the specs that one advance gives to services, so that it fits into a log entry. The
// next one goes on at once.
const MaxGroupSpecs = 256 << 10

// Advance makes the moves of a stack's rollout whose turn has come, and writes the stack. It returns when to look again
// although nothing has changed, or zero.
func Advance(ctx context.Context, d control.Draft, stack *cluster.Stack) (next time.Time, err error) {
	if stack.IsRollingOut() {
		ctx = ActAs(ctx, d, stack.Rollout.Author)
		readiness.DropFailedRoutes(d.State(), stack.Rollout)
		for _, c := range stack.Rollout.Changes {
			// A service that rolls an earlier update back changes its labels without anybody's command.
			s, exists := d.State().StackService(stack.ID, c.Name)
			if exists && (c.AccessDigest == "" || transition.IsRollback(s)) {
				noteAccess(d, c)
			}
		}
	}

	recordSetAside(d, stack)

	room, wasRollingOut := MaxGroupSpecs, stack.IsRollingOut()
	for goesOn := true; goesOn && room > 0 && stack.IsRollingOut(); {
		view := rollout.NewView(d.State(), stack, d.Now())
		goesOn = takeTurn(ctx, d, stack, view, &room)
		next = view.ChangesAt
	}

	if !stack.IsRollingOut() && stack.Rollout != nil {
		stack.Rollout.Undo = nil
		for _, c := range stack.Rollout.Changes {
			c.Login = ""
		}
	}

	variables.Settle(d, stack)
	if wasRollingOut && !stack.IsRollingOut() {
		variables.SettleImages(d, stack)
	}
	pruneStates(d.State(), stack)
	d.Put(func(tx *store.Tx) { history.PutStack(tx, stack) })
	return next, ctx.Err() // a lost leadership must not be stored as a refusal
}

// takeTurn does the next thing in a rollout, and reports whether there may be more.
func takeTurn(ctx context.Context, d control.Draft, stack *cluster.Stack, view *rollout.View, room *int) bool {
	if view.Activity() == rollout.Restoring { // a restore judges its failures itself
		return advanceRestore(ctx, d, stack, view, room)
	}

	snap := d.State()
	t := cmp.Or(FindSuccessor(snap, stack), view.Failure(), view.FindChangedAccess(), findRevocation(snap, stack, view))
	if t != nil && view.AwaitsOtherServices(t) {
		return false
	}
	if t != nil {
		stop(d, stack, view, t)
		return true
	}

	switch view.Activity() {
	case rollout.TakingCheckpoint:
		return advanceCheckpoint(d, stack, view)
	case rollout.CheckingWrites:
		return advanceWriteCheck(d, stack.Rollout.WriteCheck, view)
	}
	return advanceServices(ctx, d, stack, view, room)
}

// advanceWriteCheck has the services stopped that may go back, and then their start copies restored. It reports whether
// it has done either.
func advanceWriteCheck(d control.Draft, check *cluster.WriteCheck, view *rollout.View) bool {
	ids, isDue := view.ServicesToStop()
	if isDue {
		check.Stopping, check.StoppingAt = ids, d.Now()
		return true
	}

	copies := view.StartCopiesToRestore()
	for _, c := range copies {
		restoreStartCopy(d, c)
	}
	return len(copies) > 0
}

// advanceServices makes the moves that are due, and records the revision's state. It reports whether there may be more.
// A preparation has no moves: the leader's [preparer] ends it.
func advanceServices(ctx context.Context, d control.Draft, stack *cluster.Stack, view *rollout.View, room *int) bool {
	recordMigrations(d, stack, view)
	if tasks, isDue := view.TasksToRecheck(); isDue {
		askForHealthChecks(d, stack.Rollout, tasks)
		return true
	}

	if rerunJobs(ctx, d, stack, view) {
		return true
	}

	hasMoved, refused := makeMoves(ctx, d, stack, view, view.Moves(), room)
	isStuck := !hasMoved && (!view.IsMoving() || !stack.Rollout.IsStaged)
	if refused != nil && isStuck {
		// What is to be pruned may have the route, or the share of a policy's total, that was refused.
		hasMoved, _ = makeMoves(ctx, d, stack, view, view.Prunings(), room)
	}

	o, isGoingBack := stack.Latest(), len(stack.Rollout.Undo) > 0
	switch {
	case hasMoved:
		return true
	case isGoingBack && !view.IsMoving():
		o.State = cluster.RevisionFailed
		recordEvidence(d, stack)
		if refused != nil {
			o.Reason, o.WentBack = o.Reason+"; going back was refused for "+refused.Reason, false
		}
	case refused != nil && isStuck:
		stop(d, stack, view, refused)
		return true
	case view.State() == cluster.RevisionLive:
		recordChangedServices(d, stack)
		o.State, o.WasLive, o.WasTakenDown, stack.Rollout = cluster.RevisionLive, true, false, nil
		o.Stayed, o.Working, o.Connected, stack.RemovedSpecs = nil, nil, nil, nil
		for _, s := range d.State().StackServices(stack.ID) {
			delete(stack.RemovedImages, s.Spec.Name)
		}
	default:
		o.State = view.State()
	}
	return false
}

// rerunJobs starts the finished jobs for which a dependency may be waiting, and reports whether there was one. If that
// is refused, as for an operator, the dependency's own failure ends the rollout.
func rerunJobs(ctx context.Context, d control.Draft, stack *cluster.Stack, view *rollout.View) (hasStarted bool) {
	for _, c := range view.Reruns() {
		_, err := WriteService(ctx, d, stack.ID, stack.Rollout, c, *c.Spec, control.Lookups{})
		hasStarted = hasStarted || err == nil
	}
	return hasStarted
}

// recordChangedServices notes which services have got new tasks from a revision that goes live, so that a crash soon
// afterwards can be traced to it.
func recordChangedServices(d control.Draft, stack *cluster.Stack) {
	for i := range len(stack.Outcomes) - 1 {
		stack.Outcomes[i].LiveAt, stack.Outcomes[i].Changed = time.Time{}, nil
	}
	if stack.Rollout.IsRollback {
		return
	}

	var changed []string
	for _, c := range stack.Rollout.Changes {
		if c.Spec != nil && c.Before != nil && !cluster.SameTemplateButForRestarts(c.Before, c.Spec) {
			changed = append(changed, c.Name)
		}
	}

	// A deploy that changes nothing has a rollout too, for the same revision.
	if len(changed) > 0 {
		stack.Latest().LiveAt, stack.Latest().Changed = d.Now(), changed
	}
}

// noteAccess sets the [cluster.ServiceChange.AccessDigest] of a change that will still write its service.
func noteAccess(d control.Draft, c *cluster.ServiceChange) {
	c.AccessDigest = ""
	s, exists := store.Get[*cluster.Service](d.State(), c.ID)
	willWrite := c.Spec != nil && c.Progress != cluster.ChangeMade
	if exists && willWrite {
		c.AccessDigest = cluster.ExposureOf(&s.Spec).Digest()
	}
}

// askForHealthChecks has the nodes run the health checks of tasks at once.
func askForHealthChecks(d control.Draft, r *cluster.Rollout, tasks []*cluster.Task) {
	r.Recheck = &cluster.Recheck{Number: 1, AskedAt: d.Now()}
	for _, t := range tasks {
		r.Recheck.Number = max(r.Recheck.Number, t.Recheck+1, t.Rechecked+1)
	}

	d.Put(func(tx *store.Tx) {
		for _, t := range tasks {
			asked := cluster.ShallowCopy(t)
			asked.Recheck = r.Recheck.Number
			tx.Write(store.PutSpec(asked))
		}
	})
}

// FindSuccessor returns the failure of a rollout whose revision is not the stack's latest, or nil. Every client's
// `stack rm` removes the revisions.
func FindSuccessor(snap *store.Snapshot, stack *cluster.Stack) *rollout.Failure {
	if _, exists := store.Get[*cluster.Config](snap, stack.Latest().ID); !exists {
		return &rollout.Failure{State: cluster.RevisionSuperseded, Reason: "it was removed"}
	}
	if n := history.LatestNumber(snap, stack.ID); n != stack.Latest().Number {
		return &rollout.Failure{State: cluster.RevisionSuperseded, Reason: DescribeSuccessor(n)}
	}
	return nil
}

// DescribeSuccessor returns the reason for an outcome that the revision with that number has superseded.
func DescribeSuccessor(number int) string {
	return fmt.Sprintf("revision %d has taken its place", number)
}

// makeMoves makes the moves for which there is room. It returns the first refusal, which a later move may lift.
func makeMoves(
	ctx context.Context,
	d control.Draft, stack *cluster.Stack,
	view *rollout.View,
	moves []rollout.Move,
	room *int,
) (hasMoved bool, refused *rollout.Failure) {
	var refusedSpecs []*swarm.ServiceSpec
	for _, move := range moves {
		if *room <= 0 {
			break
		}

		if err := makeMove(ctx, d, stack, move); err != nil {
			refused = cmp.Or(refused, view.Fail(move.Name, err.Error()))
			if move.Spec != nil {
				refusedSpecs = append(refusedSpecs, move.Spec)
			}
			continue
		}

		encoded, _ := store.Marshal(move.Spec) // it has just been stored
		move.Progress, hasMoved = move.To, true
		move.MovedAt = d.Now()
		noteAccess(d, move.ServiceChange)
		*room -= len(encoded)
	}

	// While other services are still updating, the service that has the wanted port may yet give it up in its own turn.
	mayWait := stack.Rollout.IsStaged && len(stack.Rollout.Undo) == 0 && view.IsMoving()
	if !hasMoved && refused != nil && !mayWait {
		hasMoved = FreePorts(ctx, d, stack.ID, stack.Rollout, view.Pending(), refusedSpecs)
	}
	return hasMoved, refused
}

func makeMove(ctx context.Context, d control.Draft, stack *cluster.Stack, move rollout.Move) error {
	r, c := stack.Rollout, move.ServiceChange
	old, exists := d.State().StackService(stack.ID, c.Name)
	switch {
	case c.Spec == nil && exists:
		return d.RemoveService(ctx, old.ID)
	case c.Spec == nil:
		return nil
	case len(r.Undo) > 0:
		return takeBack(ctx, d, stack, c, old)
	}

	var present *swarm.ServiceSpec
	if exists {
		present = &old.Spec
		c.Spec.TaskTemplate.ForceUpdate = max(c.Spec.TaskTemplate.ForceUpdate, present.TaskTemplate.ForceUpdate)
	}

	isWhole := move.To == cluster.ChangeMade
	if !isWhole {
		// The old ports and routes may not fit the new template, as after a change to the host's network.
		_, err := WriteService(ctx, d, stack.ID, r, c, rollout.Interim(c.Spec, present), control.Lookups{})
		isWhole = err != nil
	}
	if isWhole {
		if _, err := WriteService(ctx, d, stack.ID, r, c, *c.Spec, control.Lookups{}); err != nil {
			return err
		}
	}

	s, _ := d.State().ServiceByName(c.Name)
	c.ID, c.Repeats, c.Spec.TaskTemplate = s.ID, false, cluster.CloneSpec(&s.Spec).TaskTemplate
	if exists && r.IsStaged && c.Progress == cluster.ChangeWaits && c.Before == nil {
		c.Before = stack.Project.WithLastingCopies(rollout.SpecToRestore(old))
	}

	// A move that only opens the gate does not change the spec, so the write above has skipped it.
	d.EditService(s.ID, func(s *cluster.Service) { transition.SetGate(s, move.IsGated) })
	return nil
}

// WriteService creates or updates the service of a change, as a request would.
func WriteService(
	ctx context.Context,
	d control.Draft, stack string,
	r *cluster.Rollout,
	c *cluster.ServiceChange,
	spec swarm.ServiceSpec,
	found control.Lookups,
) (warnings []string, err error) {
	spec = *cluster.CloneSpec(&spec)
	if err := control.CheckServiceSpec(spec, c.Login); err != nil {
		return nil, err
	}

	old, _ := d.State().StackService(stack, c.Name)
	rollout.KeepStop(r, old, &spec)

	opts := control.UpdateOptions{EncodedAuth: c.Login, IfChanged: !c.Repeats}
	opts.FollowsTag, opts.Continues = r.FollowsTags, c.Progress != cluster.ChangeWaits
	if r.IsRollback {
		opts.Back = transition.StackRollback
	}
	return d.Manager.WriteService(ctx, old, spec, opts, found)
}

// stop ends a rollout that has failed or was superseded, or begins its automatic rollback.
func stop(d control.Draft, stack *cluster.Stack, view *rollout.View, t *rollout.Failure) {
	r, o := stack.Rollout, stack.Latest()
	if len(r.Undo) > 0 {
		o.State, o.WentBack = cluster.RevisionFailed, false
		recordEvidence(d, stack)
		return
	}

	activity := view.Activity()
	if check := view.BeginWriteCheck(t); check != nil {
		r.WriteCheck, o.State = check, cluster.RevisionRolling
		return
	}
	r.WriteCheck = nil

	// An image that could not be pulled was never tried, and its registry may be back at the next check.
	wasTried := activity == rollout.ChangingServices || activity == rollout.CheckingWrites
	if r.FollowsTags && t.GoesBack && wasTried {
		for _, c := range r.Changes {
			d.EditService(c.ID, func(s *cluster.Service) { s.RejectImage(c.Spec) })
		}
	}

	undo := view.Undo(t)
	blocked := storeLocksBeforeUndo(d, stack.ID, undo.Changes)
	reason := strings.Join(slices.Concat([]string{t.Reason}, undo.Obstacles, blocked, undo.Effects), "\n")
	Withdraw(d, stack, func(s *cluster.Service) bool { return s.Spec.Name == t.Service })
	for _, s := range d.State().StackServices(stack.ID) {
		if s.HookWait != nil {
			d.EditService(s.ID, func(s *cluster.Service) { transition.SetGate(s, false) })
		}
	}

	// A service that has stayed after an earlier attempt of this revision is no change of this one, and still stays.
	// Without the mark, its image would pass for a hotfix, and the next deploy would start the old one on its data.
	stayedBefore := slices.DeleteFunc(slices.Clone(o.Stayed), func(name string) bool {
		goesBack := slices.ContainsFunc(undo.Changes, func(c *cluster.ServiceChange) bool { return c.Name == name })
		return goesBack || slices.Contains(undo.Stayed, name)
	})
	r.Undo, o.Stayed = undo.Changes, slices.Concat(stayedBefore, undo.Stayed)
	o.Working = strlist.AddSorted(slices.DeleteFunc(slices.Clone(o.Working), func(name string) bool {
		return !slices.Contains(stayedBefore, name)
	}), undo.Working...)
	o.KeptRestrictions, o.Migrated = undo.KeptRestrictions, view.ListMigrated()
	o.SetAside, o.OutdatedFiles = undo.SetAside, view.FindOutdatedFiles(t, o.Stayed)
	o.ChangedFiles = undo.ChangedFiles[:min(len(undo.ChangedFiles), cluster.MaxChangedFiles)]

	o.State, o.Service, o.WentBack = t.State, t.Service, t.GoesBack
	o.Reason = history.OutcomeText(d.State(), stack.ID, reason)
	if t.State == cluster.RevisionFailed {
		recordEvidence(d, stack)
	}
	if len(o.Stayed) > len(o.Working) {
		o.OtherWriters = datasafety.ListOtherWriters(d.State(), stack)
	}
	if len(r.Undo) > 0 {
		o.State = cluster.RevisionRolling
	}
}

// recordEvidence notes what a failed revision has done to the data. That happens at the failure, and again after the
// undo, which has stopped the last tasks but may have removed a service.
func recordEvidence(d control.Draft, stack *cluster.Stack) {
	o, found := stack.Latest(), datasafety.Summarize(d.State(), stack)
	o.Connected, o.HostFolders = strlist.AddSorted(o.Connected, found.Connected...), found.HostFolders
	o.LeftFiles, o.HasOnlyAppended, o.LeftDataAlone = found.LeftFiles, found.HasOnlyAppended, found.LeftDataAlone
}

// Withdraw takes from the services the templates that a stack's rollout has given them only for their hooks or
// canaries. A hook that runs is not interrupted.
func Withdraw(d control.Draft, stack *cluster.Stack, isExempt func(*cluster.Service) bool) {
	if stack.Rollout == nil || !stack.Rollout.IsStaged {
		return
	}

	for _, c := range stack.Rollout.Changes {
		s, ok := store.Get[*cluster.Service](d.State(), c.ID)
		if !ok || c.Spec == nil || c.Progress == cluster.ChangeMade || !s.KeepsPrevious() {
			continue
		}
		if !rollout.HasTemplate(s, c.Spec) || s.HookWait != nil && s.HookWait.Failed || isExempt(s) {
			continue
		}

		d.EditService(s.ID, func(s *cluster.Service) { transition.Withdraw(s, c, d.Now()) })
	}
}

// takeBack makes a change that undoes a failed revision. old is nil if the service does not exist.
func takeBack(
	ctx context.Context, d control.Draft, stack *cluster.Stack, c *cluster.ServiceChange, old *cluster.Service,
) error {
	if old == nil && c.ID != "" {
		return nil // somebody has removed it
	}

	// A service that has its earlier template again must not be restarted for a difference in forced updates.
	spec := *c.Spec
	if old != nil && rollout.HasTemplate(old, &spec) {
		spec.TaskTemplate = old.Spec.TaskTemplate
	}
	if c.Repeats {
		cluster.RequestRestart(&spec.TaskTemplate)
	}
	rollout.KeepStop(stack.Rollout, old, &spec)

	spec = *cluster.CloneSpec(&spec)
	if err := control.CheckServiceSpec(spec, c.Login); err != nil {
		return err
	}

	opts := control.UpdateOptions{
		EncodedAuth: c.Login,
		IfChanged:   true,
		Back:        transition.FailedRevision,
		Culprit:     cmp.Or(stack.Latest().Service, "its revision"),
	}
	_, err := d.Manager.WriteService(ctx, old, spec, opts, control.Lookups{})
	return err
}

// recordMigrations marks the stack's data as migrated once all migrations of its rollout have succeeded.
func recordMigrations(d control.Draft, stack *cluster.Stack, view *rollout.View) {
	snap, latest := d.State(), stack.Latest()
	if !view.HasMigrated() {
		return
	}

	// Data that was too old before the rollout also lacks the migrations of the services that the rollout leaves out.
	if view.RunsAllMigrations(stack.ID) || len(rollout.ListUnmigrated(snap, stack.ID)) == 0 {
		stack.MigratedAt = stack.Rollout.StartedAt
	}

	// Running a revision's migrations again does not outdate the backups that were made after their first run.
	revision, exists := store.Get[*cluster.Config](snap, latest.ID)
	hasOwnMark := exists && latest.DataMark.Revision == latest.Number && !latest.DataMark.At.Before(revision.CreatedAt)
	if !hasOwnMark {
		latest.DataMark = cluster.DataMark{Revision: latest.Number, At: d.Now().UTC()}
	}
}

// storeLocksBeforeUndo keeps closed what a failed revision has closed, if its undo gives the address to another
// service. It returns a sentence, or none, on what then responds with 503.
func storeLocksBeforeUndo(d control.Draft, stack string, undo []*cluster.ServiceChange) []string {
	var back []swarm.ServiceSpec
	after := control.StackSpecs(d.State(), stack)
	for _, c := range undo {
		delete(after, c.Name)
		if c.Spec != nil {
			back, after[c.Name] = append(back, *c.Spec), *c.Spec
		}
	}
	if len(back) == 0 || !d.State().UpgradeIsFinished() {
		return nil
	}

	d.Apply(exposure.StoreBeforeUndo(d.State(), stack, back)...)
	blocked := exposure.ListBlocked(d.State(), stack, slices.Collect(maps.Values(after)))
	if len(blocked) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("The earlier version lacks the check of %s, which responds with 503. "+
		"To open it, run: %s",
		text.List(blocked), shoalapi.FormatUnlockCommand(stack, blocked...))}
}
