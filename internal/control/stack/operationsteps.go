package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/lib/apierr"
)

// maxOperationErrors bounds the errors that an operation's record keeps.
const maxOperationErrors = 20

// rehearseOperation makes all steps of an operation on a copy of the cluster state, or on that of a dry run. It returns
// the notes and warnings that only this shows, and the errors that would not stop the other steps.
func (d draft) rehearseOperation(
	ctx context.Context,
	op *cluster.Operation,
) (found []shoalapi.PlanFinding, failures []string, _ error) {
	before := d.State()
	if err := checkRightToKill(ctx, before, op); err != nil {
		return nil, nil, err
	}

	rehearsal := d
	if !d.Manager.IsFork() {
		rehearsal = draft{d.Scratch()}
	}

	if op.Action == cluster.OperationRemove {
		found = draft{d.Scratch()}.findAdminSettings(ctx, op)
	}

	scratch := op.Clone().(*cluster.Operation)
	if err := rehearsal.makeSteps(ctx, scratch, scratch.Steps()); err != nil {
		// The remedies of a step's findings are those of a deploy, which its message says.
		if refusal, isRefusal := errors.AsType[*check.RefusalError](err); isRefusal {
			err = refusal.Err
		}
		if op.Action == cluster.OperationRemove {
			err = fmt.Errorf("%w\nNothing was removed", err)
		}
		return nil, nil, err
	}

	after := rehearsal.State()
	for _, old := range before.StackServices(op.Stack) {
		if s, exists := store.Get[*cluster.Service](after, old.ID); exists {
			found = append(found, destructive.Judge(check.Caller{},
				control.FindWritersAtStart(ctx, before, old, &s.Spec))...)
		}
	}
	if op.Action == cluster.OperationRemove && before.Preview(op.Stack) == nil {
		for _, r := range drift.ListKeptRestrictions(after, op.Stack) {
			found = append(found, operation.DescribeRestriction(r))
		}
	}
	return judgeAll(check.Caller{}, found), scratch.Errors, nil
}

// checkRightToKill refuses to kill a task in which the caller may not open a shell either.
func checkRightToKill(ctx context.Context, snap *store.Snapshot, op *cluster.Operation) error {
	who, isPerson := roles.PersonFrom(ctx)
	if !isPerson || op.KillAfter == nil {
		return nil
	}

	for _, step := range op.Steps() {
		for t := range snap.TasksByService(step.ID) {
			if !t.OccupiesNode() {
				continue
			}
			if err := who.CheckShell(snap, t); err != nil {
				return fmt.Errorf("you may stop %s, but not kill it: %w", step.Name, err)
			}
		}
	}
	return nil
}

// findAdminSettings finds the services that an operator may remove, but not create again: what an admin has allowed
// ends with the service. It changes the draft, which must be thrown away.
func (d draft) findAdminSettings(ctx context.Context, op *cluster.Operation) (found []shoalapi.PlanFinding) {
	if roles.ActsAsAdmin(ctx) {
		return nil
	}

	for _, step := range op.Steps() {
		s, exists := store.Get[*cluster.Service](d.State(), step.ID)
		if !exists || d.RemoveService(ctx, s.ID) != nil { // the rehearsal reports the error
			continue
		}

		_, err := d.Manager.WriteService(ctx, nil, *cluster.CloneSpec(&s.Spec), control.UpdateOptions{},
			control.Lookups{})
		if errdefs.IsPermissionDenied(err) {
			found = append(found, shoalapi.PlanFinding{
				Code: check.AdminSettings,
				Text: "after the removal you cannot deploy this again: " + err.Error(),
			})
		}
	}
	return found
}

// advanceOperation makes the steps of an operation that are due, and ends it if none is left to wait for.
func (d draft) advanceOperation(ctx context.Context, id string) error {
	stored, exists := store.Get[*cluster.Operation](d.State(), id)
	if !exists || !stored.IsRunning() {
		return nil
	}

	op := stored.Clone().(*cluster.Operation)
	ctx = executor.ActAs(ctx, d.Draft, op.Author)
	turn := operation.NextTurn(d.State(), op, d.Now())
	switch refused := checkAuthor(d.State(), op); {
	case len(turn.Steps) == 0:
	case op.Made > 0 && refused != nil:
		turn.Failure = refused.Error()
	default:
		if err := d.makeSteps(ctx, op, fitIntoGroup(d.State(), turn.Steps)); err != nil {
			turn.Failure = err.Error()
		} else {
			op.MovedAt = d.Now()
			turn = operation.NextTurn(d.State(), op, op.MovedAt)
		}
	}

	switch {
	case turn.Failure != "" || (turn.WaitsFor == "" && len(turn.Steps) == 0):
		d.endOperation(op, turn)
	case op.Made > stored.Made:
		d.Apply(store.PutSpec(op))
	}
	return ctx.Err() // a lost leadership must not be stored as a refusal
}

// checkAuthor returns an error if an operation's author has lost the role for it.
func checkAuthor(snap *store.Snapshot, op *cluster.Operation) error {
	if executor.HasLostRole(snap, &cluster.Rollout{Author: op.Author, BaseIndex: op.BaseIndex, StartedAt: op.CreatedAt},
		op.Stack) {
		return errors.New("the token or role with which " + op.Author.Name + " began it was revoked")
	}
	return nil
}

// fitIntoGroup returns the first steps whose specs fit into a log entry. A removal writes no spec.
func fitIntoGroup(snap *store.Snapshot, steps []cluster.OperationStep) []cluster.OperationStep {
	room := executor.MaxGroupSpecs
	for i, step := range steps {
		if room <= 0 {
			return steps[:i]
		}

		if s, exists := store.Get[*cluster.Service](snap, step.ID); exists && step.Action != cluster.OperationRemove {
			encoded, _ := store.Marshal(s.Spec) // it has been stored
			room -= len(encoded)
		}
	}
	return steps
}

// endOperation records an operation's outcome.
func (d draft) endOperation(op *cluster.Operation, last operation.Turn) {
	op.EndedAt, op.DownNodes = d.Now(), last.DownNodes
	op.Failure = history.OutcomeText(d.State(), op.Stack, last.Failure)
	d.Apply(store.PutSpec(op))
}

// makeSteps makes an operation's next steps, each with the checks of a single request, and counts them. As in Docker, a
// secret, config or network that is still in use does not keep the others.
func (d draft) makeSteps(ctx context.Context, op *cluster.Operation, steps []cluster.OperationStep) error {
	ctx = audit.WithoutEntries(ctx) // the operation has one entry
	requests := d
	requests.Control, requests.Manager = d.WithChecksOfRequests(d.Manager)

	for len(steps) > 0 {
		// Each removal compares the whole stack with its revision, so services go together.
		if ids := listServiceRemovals(steps); len(ids) > 0 {
			if err := requests.removeAsPlanned(ctx, ids); err != nil {
				return err
			}
			op.Made, steps = op.Made+len(ids), steps[len(ids):]
			continue
		}

		step := steps[0]
		err := requests.makeStep(ctx, op.Stack, step)
		isObject := step.Object == cluster.KindSecret || step.Object == cluster.KindConfig ||
			step.Object == cluster.KindNetwork
		switch {
		case err == nil, errdefs.IsNotFound(err) && op.Action == cluster.OperationRemove:
		case !isObject || errdefs.IsPermissionDenied(err):
			return err
		case len(op.Errors) < maxOperationErrors:
			op.Errors = append(op.Errors, history.Shorten(failedTo("remove "+string(step.Object), step.Name,
				err).Error()))
		}
		op.Made, steps = op.Made+1, steps[1:]
	}
	return nil
}

// listServiceRemovals returns the IDs of the services that the first steps remove.
func listServiceRemovals(steps []cluster.OperationStep) (ids []string) {
	for _, step := range steps {
		if step.Action != cluster.OperationRemove || step.Object != cluster.KindService {
			break
		}
		ids = append(ids, step.ID)
	}
	return ids
}

// removeAsPlanned removes those of a stack's services that still exist.
func (d draft) removeAsPlanned(ctx context.Context, ids []string) error {
	existing := slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		_, exists := store.Get[*cluster.Service](d.State(), id)
		return !exists
	})
	if len(existing) == 0 {
		return nil
	}
	return New(d.Control).removeAndRecord(ctx, existing, true)
}

func (d draft) makeStep(ctx context.Context, stack string, step cluster.OperationStep) error {
	if step.Object == cluster.KindStack && step.Action != cluster.OperationStart {
		d.setKeepsImages(stack, step.KeepsImages)
	}

	requests := New(d.Control)
	switch {
	case step.Action == cluster.OperationAwait, step.Object == cluster.KindVolume: // a rehearsal asks no node
		return nil
	case step.Object == cluster.KindStack && step.Action == cluster.OperationKeep:
		return d.keepHistory(ctx, stack)
	case step.Action == cluster.OperationKeep:
		return d.KeepOrRemoveSecret(ctx, step.ID, step.KeptFor)
	case step.Object == cluster.KindStack && step.Action == cluster.OperationStart:
		d.Put(func(tx *store.Tx) {
			for _, change := range idle.Wake(tx.Snapshot, stack, false, d.Now()) {
				tx.Write(change)
			}
		})
		return nil
	case step.Action != cluster.OperationRemove:
		return d.operateService(ctx, step)
	}

	switch step.Object {
	case cluster.KindFollow:
		return requests.Unfollow(ctx, stack)
	case cluster.KindPreview:
		return requests.EndPreview(ctx, stack)
	case cluster.KindSecret:
		return d.RemoveSecret(ctx, step.ID)
	case cluster.KindConfig:
		return d.RemoveConfig(ctx, step.ID)
	case cluster.KindNetwork:
		return d.RemoveNetwork(ctx, step.ID, true)
	}
	return d.removeRevisions(ctx, stack)
}

// operateService gives a service the stored form of a start, a stop or a restart.
func (d draft) operateService(ctx context.Context, step cluster.OperationStep) error {
	s, exists := store.Get[*cluster.Service](d.State(), step.ID)
	if !exists && step.Action == cluster.OperationStop {
		return nil
	}
	if !exists {
		return apierr.NotFound("service", step.Name)
	}

	spec := cluster.CloneSpec(&s.Spec)
	switch {
	case step.Action == cluster.OperationStop:
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(0))}
	case step.Replicas == 0: // a restart, or the start of a service that has exited
		cluster.RequestRestart(&spec.TaskTemplate)
	case cluster.IsStopped(spec):
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &step.Replicas}
	default: // another command has started it since the plan
		return nil
	}
	return d.Manager.OperateService(ctx, s, *spec)
}

// removeRevisions removes a stack's revisions, which ends its rollout.
func (d draft) removeRevisions(ctx context.Context, stack string) error {
	err := d.removeLateServices(ctx, stack)
	for _, config := range d.State().Revisions(stack) {
		err = cmp.Or(err, d.RemoveConfig(ctx, config.ID))
	}
	return err
}

// removeLateServices removes the services that a rollout has created since the plan of their stack's removal.
func (d draft) removeLateServices(ctx context.Context, stack string) error {
	var ids []string
	for _, s := range d.State().StackServices(stack) {
		ids = append(ids, s.ID)
	}
	return d.removeAsPlanned(ctx, ids)
}
