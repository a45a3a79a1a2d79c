package stack

import (
	"context"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/gitops"
	"shoal.dev/shoal/internal/control/stack/maintenance"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/variables"
)

// Controller serves the requests about stacks, and runs the leader's jobs for them. It is safe for concurrent use, and
// has no state of its own: any number of them may share a [control.Control].
type Controller struct {
	*variablesController
	*previewsController
	*gitController
	*maintenanceController
	*rolloutExecutor

	control *control.Control
	backups restorepoint.BackupReader // may be nil
	observe func() reconcile.Observed // may be nil
}

// These names let [Controller] embed the controllers of several packages.
type (
	variablesController   = variables.Controller
	previewsController    = previews.Controller
	gitController         = gitops.Controller
	maintenanceController = maintenance.Controller
	rolloutExecutor       = executor.Controller
)

// New returns a Controller that works on the cluster state of c, and fails as c does while the node is no manager.
// With the result of [control.Control.Fork], its requests are dry runs.
func New(c *control.Control) *Controller {
	return &Controller{
		variablesController:   variables.New(c),
		previewsController:    previews.New(c),
		gitController:         gitops.New(c),
		maintenanceController: maintenance.New(c),
		rolloutExecutor:       executor.New(c),
		control:               c,
	}
}

// fork returns a Controller like c whose requests are dry runs.
func (c *Controller) fork(ctx context.Context) (*Controller, error) {
	forked, err := c.control.Fork(ctx)
	if err != nil {
		return nil, err
	}
	return New(forked).WithBackups(c.backups), nil
}

// draft adds the steps of submissions and operations to a [control.Draft].
type draft struct{ control.Draft }

// inOneGroup is [control.Control.InOneGroup] for a [draft].
func (c *Controller) inOneGroup(ctx context.Context, fn func(context.Context, draft) error) error {
	return c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error { return fn(ctx, draft{d}) })
}

// afterUpgrade runs a change that makes a revision. It finishes the swarm's upgrade first, since the migration rewrites
// the stack's records. That rules out a downgrade, so the change must pass a dry run before. It is refused while a
// manager runs the earlier release, which could not carry the rollout on.
func afterUpgrade[T any](
	ctx context.Context,
	c *Controller,
	stack string,
	change func(context.Context, *Controller) (*T, error),
) (*T, error) {
	m, err := c.control.ActiveManager()
	if err != nil {
		return nil, err
	}
	if m.Store.Snapshot().UpgradeIsFinished() {
		return change(ctx, c)
	}

	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}
	if err := control.CheckManagersAreUpgraded(m.Store.Snapshot()); err != nil {
		return nil, err
	}
	if m.IsFork() { // it has the migrated records
		return change(ctx, c)
	}

	dryRun, err := c.fork(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := change(once.WithoutRequest(ctx), dryRun); err != nil {
		return nil, err
	}
	if _, err := c.control.FinishUpgrade(ctx); err != nil {
		return nil, err
	}
	return change(ctx, c)
}
