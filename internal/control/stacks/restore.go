package stacks

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
)

// restorePoint is what a stack ran and its volumes at a time when they belonged together.
type restorePoint struct {
	// id is the same whenever the same point is found. origin is the [cluster.Outcome.Origin] of the restore.
	id, origin string
	number     int
	at         time.Time
	// revision has the specs that ran. deployed has the revision's own, and state the differences.
	revision cluster.Revision
	deployed rollout.Specs
	state    cluster.StackState
	// dataMark is the last migration that the revision's code needs.
	dataMark cluster.DataMark
	volumes  []pointVolume
	// lastSpecs has the last known specs of the services, whose restrictions count if the services are gone.
	lastSpecs map[string]*swarm.ServiceSpec
	// notes are sentences for the plan.
	notes []string
	// prepare, if set, creates what the revision's specs refer to, and gives them its IDs. It runs in each attempt.
	prepare func(context.Context, draft, *submission) error
}

// pointVolume is a volume's data in a [restorePoint]: a backup, a checkpoint, data that was set aside, or no files.
type pointVolume struct {
	// id is that of the volume's record. If it is unknown, node has a record of that name or gets one, with users. An
	// empty node means the volume's primary node.
	name, id, node string
	users          []cluster.VolumeUser

	backup     cluster.BackupRef
	checkpoint string
	aside      cluster.ReplacedVolume
	at         time.Time
	size       int64
	// holdsDump means that a backup hook writes a dump of another volume into this one.
	holdsDump bool
}

func (v pointVolume) source() cluster.MoveSource {
	switch {
	case v.checkpoint != "":
		return cluster.SourceCheckpoint
	case v.backup.ID != "":
		return cluster.SourceBackup
	case v.aside.ID != "":
		return cluster.SourceAside
	}
	return cluster.SourceEmpty
}

// restoreRequest is the part of a submission that restores data.
type restoreRequest struct {
	shoalapi.StackRestore
	point *restorePoint
	// plan and records are the results of the last attempt. The records have their moves, and are not written yet.
	plan    shoalapi.StackRestorePlan
	records []*cluster.Volume
}

// key returns the [cluster.DataRestore.Point] of the request.
func (r *restoreRequest) key() string {
	choices := fmt.Appendf(nil, "%q %q %q", r.point.id, addSorted(nil, r.Keep...), addSorted(nil, r.Empty...))
	return fmt.Sprintf("%.16x", sha256.Sum256(choices))
}

// RestoreStack takes a stack's services and volumes back to a restore point; see [shoalapi.PathStackRestore].
func (c *Controller) RestoreStack(
	ctx context.Context,
	stack string,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}
	if choices := describeChoices(r); len(choices) > 1 {
		return nil, invalidArgument("%s choose different restore points: use one of them", strings.Join(choices, " and "))
	}
	if r.Backup != nil {
		return c.restoreFromBackups(ctx, stack, r)
	}

	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	if latestNumber(snap, stack) == 0 && len(snap.StackServices(stack)) == 0 {
		return nil, refusal("stack %s is not deployed: check the name with 'shoal stack ls'.\n"+
			"A removed stack has no checkpoints, but 'shoal stack restore' reads its backups", stack)
	}

	var p *restorePoint
	if r.Undo {
		p, err = findUndoPoint(snap, loadStack(snap, stack))
	} else {
		p, err = findCheckpointPoint(snap, loadStack(snap, stack), r)
	}
	if err != nil {
		return nil, err
	}
	return c.restore(ctx, stack, p, r)
}

// describeChoices names the ways in which a request chooses its restore point.
func describeChoices(r shoalapi.StackRestore) (choices []string) {
	for name, isUsed := range map[string]bool{
		"--to":     r.To != 0,
		"--before": r.Before != 0,
		"--undo":   r.Undo,
		"a backup": r.Backup != nil,
	} {
		if isUsed {
			choices = addSorted(choices, name)
		}
	}
	return choices
}

// restore submits the revision of a restore point, with a rollout that replaces the data first. The caller has checked
// that the user may read the point.
func (c *Controller) restore(
	ctx context.Context,
	stack string,
	p *restorePoint,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if r.Point != "" && r.Point != p.id {
		return nil, errdefs.ErrConflict.WithMessage(fmt.Sprintf(
			"stack %s has another restore point by now, so nothing was changed: repeat the command", stack))
	}

	request := &restoreRequest{StackRestore: r, point: p}
	plan := &request.plan
	plan.Point, plan.PlannedOn, plan.Revision, plan.At = p.id, latestNumber(snap, stack), p.number, p.at
	plan.Before, plan.IsUndo = r.Before, r.Undo

	// A client that has lost its connection repeats the command, and only has to watch.
	record := loadStack(snap, stack)
	if active := record.ActiveRestore(); active != nil && active.Point == request.key() {
		plan.Number, plan.ID, plan.IsUnderWay = record.Latest().Number, record.Latest().ID, true
		return plan, nil
	}

	if r.OnlyPlans {
		fork, err := c.control.Fork(ctx)
		if err != nil {
			return nil, err
		}
		c = New(fork)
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
func newRestoreSubmission(snap *store.Snapshot, stack string, r *restoreRequest) *submission {
	p, revision := r.point, r.point.revision
	sub := &submission{
		stack:        stack,
		origin:       p.origin,
		kind:         kindRestore,
		parsedBySpec: revision.ParsedBySpec,
		restore:      r,
		dataMark:     &p.dataMark,
	}
	sub.out.RolledBackTo = p.number
	sub.Allow, sub.ListsLosses, sub.Prune = r.Allow, r.OnlyPlans, true
	sub.Files, sub.Attachments, sub.Commit = revision.Files, revision.Attachments, revision.Commit
	sub.Variables, sub.returnsTo, sub.PlannedOn = revision.Variables, revision.Variables, r.PlannedOn
	if sub.PlannedOn == nil {
		sub.PlannedOn = new(r.plan.PlannedOn)
	}

	awaited := rollout.Specs(revision.Services).Awaited()
	for _, name := range slices.Sorted(maps.Keys(revision.Services)) {
		spec := cluster.CloneSpec(new(revision.Services[name]))
		if p.prepare == nil {
			for _, ref := range fileReferences(spec) {
				*ref.id = sub.chooseVersion(snap, ref, true)
			}
		}
		if awaited[name] || slices.Contains(p.state.Finished, name) { // the data has seen its work
			sub.keepFromRunning(snap, spec)
		}
		sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: *spec})
	}

	if p.prepare == nil {
		sub.keepCurrentVariables(snap, revision, shoalapi.Rollback{}) // it names those that have changed
	}
	return sub
}

// checkNotRestoring refuses a submission until a restore has swapped the stack's data. During the swap, it would start
// tasks on a mix of data. Before the swap, it would cancel the restore unnoticed, which only another restore may do.
func (s *submission) checkNotRestoring(snap *store.Snapshot) error {
	stack, _ := store.Get[*cluster.Stack](snap, s.stack)
	switch active := stack.ActiveRestore(); {
	case active == nil || s.kind == kindComparison:
		return nil
	case stack.IsStoppedForRestore():
		return refusal("stack %s is stopped while its data is restored: wait for that.\n"+
			"If a volume's node is lost for good, 'shoal volume forget' ends the restore", s.stack)
	case active.Phase == cluster.PhaseFetching && s.kind != kindRestore:
		return refusal("stack %s is being restored, so nothing was changed: wait for that.\n"+
			"To cancel the restore: shoal volume move --cancel %s", s.stack, active.Volumes[0].Name)
	}
	return nil
}

// prepareRestore writes what the specs of a restore need. It does nothing for other submissions.
func (d draft) prepareRestore(ctx context.Context, sub *submission) error {
	if sub.kind != kindRestore {
		return nil
	}

	err := d.m.Update(roles.WithoutPerson(ctx), func(tx *store.Tx) error {
		return tx.RequireLevel(cluster.Level6, "restoring a stack")
	})
	if err != nil || sub.restore.point.prepare == nil {
		return err
	}

	for i, s := range sub.Services {
		sub.Services[i].Spec = *cluster.CloneSpec(&s.Spec)
	}
	return sub.restore.point.prepare(ctx, d, sub)
}

// beginRestore has the nodes fetch the data of a restore. It does nothing for other submissions.
func (d draft) beginRestore(ctx context.Context, sub *submission, stack *cluster.Stack) {
	if sub.kind != kindRestore {
		return
	}

	stack.Rollout.Healthy = nil // they all restart, and are judged by that
	d.pauseUpdates(stack)
	d.beginMoves(sub)
	d.put(func(tx *store.Tx) {
		if who, ok := roles.PersonFrom(ctx); ok {
			audit.Write(tx, who, cluster.Audit{
				Action: "restore",
				Object: cluster.KindStack,
				Name:   stack.ID,
				Stack:  stack.ID,
			})
		}
	})
}

// beginMoves writes the records of a restore's volumes, with their moves. It does nothing for other submissions.
func (d draft) beginMoves(sub *submission) {
	if sub.kind != kindRestore || sub.restore.OnlyPlans {
		return
	}

	for _, planned := range sub.restore.records {
		if _, exists := store.Get[*cluster.Volume](d.snapshot(), planned.ID); exists {
			d.editVolume(planned.ID, func(v *cluster.Volume) { v.Moving, v.Stuck = planned.Moving, planned.Stuck })
		} else {
			d.put(func(tx *store.Tx) { tx.Write(store.Create(planned)) })
		}
	}
}
