package stack

import (
	"context"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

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
