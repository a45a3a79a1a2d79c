// Package stack deploys a stack as a whole: its revisions, their rollouts, its previews and its Git deployments.
//
// # A deploy
//
//  1. A client submits all of a stack's services, networks, secrets and configs ([Controller.SubmitStack]). A rollback
//     (stackrollback.go) and an automatic image update (tags.go) are submissions that the swarm makes up itself.
//  2. The leader validates the specs, and asks registries and nodes about their images (submitimages.go) and volumes
//     (volumesearch.go). No later step asks them, because each may run again after a conflict.
//  3. It makes the plan (plan.go). For that it gives every service its final spec on a copy of the cluster state, which
//     it throws away (rehearse.go). Package check judges the findings. After a refusal, nothing has been written.
//  4. It commits one group of changes: the networks, secrets and configs, the revision, the rollout that lists the
//     changes of services in order, and the first of those changes (submit.go). From here on the client only watches.
//  5. [Controller.RunRollouts] makes the other changes when package rollout says that their turn has come, until the
//     revision is live, has failed or is superseded (advance.go). Progress is committed together with each change, so
//     a new leader goes on where the last one stopped.
//
// A rollout with new images may begin with a preparation (pullplan.go). No service changes until the leader has had
// nodes pull them (prepare.go, pull.go), and a pull that fails ends the revision.
//
// # Start, stop, restart and remove
//
// [Controller.Operate] has package operation plan these, tries the steps on a copy, and stores the plan with its first
// stage (operations.go, operationsteps.go). [Controller.RunOperations] makes the others (operationjob.go).
// See docs/internals/design/rollouts.md.
//
// # Changes by hand
//
// Before the rehearsal, a submission gets the changes by hand that its command keeps, by the table of package drift
// (driftmerge.go). The services get the merged specs, and the revision records the command's own. A
// restriction by hand also outlasts its service (keptrestrictions.go), so writes of single services pass through here.
//
// # Checkpoints and restores
//
// Before a changed program, a rollout has the nodes copy the volumes (checkpointplan.go), and records what ran with
// that data (states.go). A restore is a rollback that also replaces the volumes' data (restore.go): package
// restorepoint chooses its point and checks its plan, and the rollout fetches, stops, swaps and starts
// (restorephases.go). See docs/internals/design/rollbacks.md.
//
// # Previews and Git deployments
//
// A preview is a short-lived stack beside its parent. [Controller.OpenPreview] writes its record, and
// [Controller.RunPreviews] has its data copied and scrubbed, and removes it when its time is over. In between, it is
// deployed like any stack.
//
// For a Git deployment this package keeps the settings (follow.go) and a preview for each branch (previewbranches.go).
// Package node/follow watches the repository and deploys its commits.
//
// # The boundary with package control
//
// Package control owns the rules for a single service, network, secret or config, and does not import this package.
// A deploy makes its requests to a [control.Control] that works on a draft of the cluster state (draft.go). So it gets
// the validation, permission checks and audit entries of single requests, and still commits all of them or none.
package stack

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
)

// Controller serves the requests about stacks, and runs the leader's jobs for them. It is safe for concurrent use, and
// has no state of its own: any number of them may share a [control.Control].
type Controller struct {
	control *control.Control
	backups restorepoint.BackupReader // may be nil
	observe func() reconcile.Observed // may be nil
}

// New returns a Controller that works on the cluster state of c, and fails as c does while the node is no manager.
// With the result of [control.Control.Fork], its requests are dry runs.
func New(c *control.Control) *Controller { return &Controller{control: c} }

// fork returns a Controller like c whose requests are dry runs.
func (c *Controller) fork(ctx context.Context) (*Controller, error) {
	forked, err := c.control.Fork(ctx)
	if err != nil {
		return nil, err
	}
	return New(forked).WithBackups(c.backups), nil
}

// readSnapshot returns the manager, and a snapshot that includes every acknowledged write.
func (c *Controller) readSnapshot(ctx context.Context) (*control.Manager, *store.Snapshot, error) {
	m, err := c.control.ActiveManager()
	if err != nil {
		return nil, nil, err
	}

	snap, err := c.control.Snapshot(ctx)
	return m, snap, err
}

func notFound(kind, name string) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s %s not found", kind, name))
}

func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func refusal(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(format, args...))
}
