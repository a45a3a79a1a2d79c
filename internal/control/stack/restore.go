package stack

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
)

// RestoreStack takes a stack's services and volumes back to a restore point; see [shoalapi.PathStackRestore].
func (c *Controller) RestoreStack(
	ctx context.Context,
	stack string,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}
	if err := restorepoint.CheckChoice(r); err != nil {
		return nil, err
	}

	if r.OnlyPlans {
		dryRun, err := c.fork(ctx)
		if err != nil {
			return nil, err
		}
		c = dryRun
	}

	return afterUpgrade(ctx, c, stack, func(ctx context.Context, c *Controller) (*shoalapi.StackRestorePlan, error) {
		return c.findAndRestore(ctx, stack, r)
	})
}

func (c *Controller) findAndRestore(
	ctx context.Context,
	stack string,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	timeline := restorepoint.ReadHistory(snap, stack)
	r.Backup = cmp.Or(r.Backup, timeline.FindBackup(r.Name))
	if r.Backup != nil {
		return c.restoreFromBackups(ctx, m, timeline, r)
	}

	p, err := timeline.FindPoint(r)
	if err != nil {
		return nil, err
	}
	return c.restore(ctx, stack, p, r)
}

// WithBackups returns a Controller like c that can also restore stacks from backup repositories.
func (c *Controller) WithBackups(reader restorepoint.BackupReader) *Controller {
	with := *c
	with.backups = reader
	return &with
}

// restoreFromBackups is [Controller.RestoreStack] for a restore point in the backup repositories.
func (c *Controller) restoreFromBackups(
	ctx context.Context,
	m *control.Manager,
	timeline *restorepoint.History,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	// An earlier stack of this name may have been another team's.
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}
	if c.backups == nil {
		return nil, apierr.Refusal("this manager cannot restore a stack from backups")
	}

	p, err := timeline.FindBackupPoint(ctx, c.backups, *r.Backup, m.Store.Now())
	if err != nil {
		return nil, err
	}

	archives, err := p.Backups.FindImageArchives(p)
	if err != nil {
		return nil, err
	}

	// The submission turns the images that it finds on this manager into images of the swarm again.
	for _, state := range archives {
		if m.IsFork() {
			break
		}
		if err := c.backups.LoadImages(ctx, state); err != nil {
			return nil, err
		}
	}
	return c.restore(control.WithCalledManager(ctx, m.NodeID), p.Backups.Stack, p, r)
}

// restore submits the revision of a restore point, with a rollout that replaces the data first. The caller has checked
// that the user may read the point.
func (c *Controller) restore(
	ctx context.Context,
	stack string,
	p *restorepoint.Point,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	_, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if r.Point != "" && r.Point != p.ID {
		return nil, errdefs.ErrConflict.WithMessage(fmt.Sprintf(
			"stack %s has another restore point by now, so nothing was changed: repeat the command", stack))
	}

	request := &restorepoint.Request{StackRestore: r, Point: p}
	plan := &request.Plan
	plan.Point, plan.PlannedOn, plan.Revision, plan.At = p.ID, history.LatestNumber(snap, stack), p.Number, p.At
	plan.Name, plan.Before, plan.IsUndo = p.Name, r.Before, r.Undo

	// A client that has lost its connection repeats the command, and only has to watch.
	record := history.LoadStack(snap, stack)
	if active := record.ActiveRestore(); active != nil && active.Point == request.Key() {
		plan.Number, plan.ID, plan.IsUnderWay = record.Latest().Number, record.Latest().ID, true
		return plan, nil
	}

	submitted, err := c.submit(ctx, newRestoreSubmission(snap, stack, request))
	if err != nil {
		return nil, err
	}

	plan.Submitted = *submitted
	return plan, nil
}

// newRestoreSubmission returns the rollback to a restore point's revision. Unlike a plain rollback it also takes back
// rotated secrets and changed variables, because the data knows only the old passwords.
func newRestoreSubmission(snap *store.Snapshot, stack string, r *restorepoint.Request) *submission {
	p, revision := r.Point, r.Point.Revision
	sub := &submission{
		stack:        stack,
		origin:       p.Origin,
		cause:        transition.RollbackWithData,
		parsedBySpec: revision.ParsedBySpec,
		restore:      r,
		dataMark:     &p.DataMark,
	}
	if r.Backup != nil {
		sub.cause = transition.Restore
	}

	sub.out.RolledBackTo = p.Number
	sub.Allow, sub.ListsLosses, sub.Prune = r.Allow, r.OnlyPlans, true
	sub.Files, sub.Attachments, sub.Commit = revision.Files, revision.Attachments, revision.Commit
	sub.Variables, sub.returnsTo, sub.PlannedOn = revision.Variables, revision.Variables, r.PlannedOn
	if sub.PlannedOn == nil {
		sub.PlannedOn = new(r.Plan.PlannedOn)
	}

	awaited := rollout.Specs(revision.Services).Awaited()
	for _, name := range slices.Sorted(maps.Keys(revision.Services)) {
		spec := cluster.CloneSpec(new(revision.Services[name]))
		if p.Backups == nil {
			for _, ref := range history.FileReferences(spec) {
				*ref.Id = sub.chooseVersion(snap, ref, true)
			}
		}
		if awaited[name] || slices.Contains(p.State.Finished, name) { // the data has seen its work
			sub.keepFromRunning(snap, spec)
		}
		sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: *spec})
	}

	if p.Backups == nil {
		sub.keepCurrentVariables(snap, revision, shoalapi.Rollback{}) // it names those that have changed
	}
	return sub
}

// checkNotRestoring refuses a submission until a restore has swapped the stack's data. During the swap, it would start
// tasks on a mix of data. Before the swap, it would cancel the restore unnoticed, which only another restore may do.
func (s *submission) checkNotRestoring(snap *store.Snapshot) error {
	stack, _ := store.Get[*cluster.Stack](snap, s.stack)
	switch active := stack.ActiveRestore(); {
	case active == nil || s.cause == transition.Comparison:
		return nil
	case stack.IsStoppedForRestore():
		return apierr.Refusal("stack %s is stopped while its data is restored: wait for that.\n"+
			"If a volume's node is lost for good, 'shoal volume forget' ends the restore", s.stack)
	case active.Phase == cluster.PhaseFetching && !s.cause.ReplacesData():
		return apierr.Refusal("stack %s is being restored, so nothing was changed: wait for that.\n"+
			"To cancel the restore: shoal volume move --cancel %s", s.stack, active.Volumes[0].Name)
	}
	return nil
}

// prepareRestore writes what the specs of a restore need. It does nothing for other submissions.
func (d draft) prepareRestore(ctx context.Context, sub *submission) error {
	if !sub.cause.ReplacesData() || sub.restore.Point.Backups == nil {
		return nil
	}

	for i, s := range sub.Services {
		sub.Services[i].Spec = *cluster.CloneSpec(&s.Spec)
	}
	return savedObjects{sub.restore.Point.Backups}.restore(ctx, d, sub)
}

// planRestore checks the volumes of a restore, and completes its plan. It returns nil for other submissions, and for a
// restore without volumes. rehearsed has the restored specs, and changes is the rollout that writes them.
func (s *submission) planRestore(
	ctx context.Context,
	snap, rehearsed *store.Snapshot,
	changes *cluster.Rollout,
) (*cluster.DataRestore, error) {
	if !s.cause.ReplacesData() {
		return nil, nil
	}

	written := map[string][]*cluster.Volume{}
	for _, w := range datasafety.ListWrittenVolumes(snap, s.stack, s.specs()) {
		written[w.Name] = w.Records
	}

	return s.restore.PlanVolumes(ctx, restorepoint.Rehearsal{
		Stack:   s.stack,
		Specs:   s.specs(),
		Written: written,
		Before:  snap,
		After:   rehearsed,
		Changes: changes,
		Notes:   slices.Concat(s.restoreNotes, describePause(snap, s.stack, s.specs())),
	})
}

// beginRestore has the nodes fetch the data of a restore. It does nothing for other submissions.
func (d draft) beginRestore(ctx context.Context, sub *submission, stack *cluster.Stack) {
	if !sub.cause.ReplacesData() {
		return
	}

	stack.Rollout.Healthy, stack.Rollout.RouteChecks = nil, nil // they all restart, and are judged by that
	stack.Latest().Restore.Before = sub.restore.Point.Before
	d.pauseUpdates(stack)
	d.beginMoves(sub)
	d.Put(func(tx *store.Tx) {
		audit.WriteForStack(ctx, tx, stack.ID, "restore", "")
	})
}

// beginMoves writes the records of a restore's volumes, with their moves. It does nothing for other submissions.
func (d draft) beginMoves(sub *submission) {
	if !sub.cause.ReplacesData() || sub.restore.OnlyPlans {
		return
	}

	for _, planned := range sub.restore.Records {
		if _, exists := store.Get[*cluster.Volume](d.State(), planned.ID); exists {
			d.EditVolume(planned.ID, func(v *cluster.Volume) { v.Moving, v.Stuck = planned.Moving, planned.Stuck })
		} else {
			d.Apply(store.Create(planned))
		}
	}
}

// adaptForRestore returns what a restore takes away, given the destructive changes of its specs alone. before is the
// cluster state without the restore, and after has its secrets.
func (s *submission) adaptForRestore(found []destructive.Change, before, after *store.Snapshot) []destructive.Change {
	if !s.cause.ReplacesData() {
		return found
	}

	// The usual warning about a changed secret would mislead here: the data needs the old value.
	found = slices.DeleteFunc(found, func(l destructive.Change) bool { return l.Kind == shoalapi.AllowSecrets })
	for _, name := range s.listRevertedSecrets(before, after) {
		found = append(found, destructive.Change{
			Code: check.ChangedSecret,
			Kind: shoalapi.AllowSecrets,
			Text: "secret " + name + " has changed since then. The data knows only its old value, so the services " +
				"get that back. If it was leaked, change it again",
			Advice: "choose a later restore point",
		})
	}

	// For other stacks, the client's question about the plan is enough.
	if history.LoadStack(before, s.stack).IsProtected {
		found = append(found, destructive.Change{
			Code:   check.LaterWrites,
			Kind:   shoalapi.AllowData,
			Text:   "the stack loses what was written since the restore point",
			Advice: "to take back only the code, use a plain 'shoal stack rollback " + s.stack + "'",
			Action: shoalapi.ActionOpenHistory,
		})
	}
	return found
}

// listRevertedSecrets names the secrets whose values in the submission are not the current ones.
func (s *submission) listRevertedSecrets(before, after *store.Snapshot) (names []string) {
	for _, service := range s.Services {
		for _, ref := range history.FileReferences(&service.Spec) {
			restored, isSecret := store.Get[*cluster.SecretData](after, *ref.Id)
			current, exists := store.Get[*cluster.SecretData](before, ref.Latest(before).ID)
			if isSecret && exists && !bytes.Equal(restored.Data, current.Data) {
				names = strlist.AddSorted(names, ref.Name)
			}
		}
	}
	return names
}
