package stacks

import (
	"context"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// finishUpgrade must precede all that makes a revision, since the migration rewrites the stack's records. It is refused
// while a manager runs the earlier release, which could not carry the rollout on.
func (c *Controller) finishUpgrade(ctx context.Context, stack string) error {
	m, err := c.control.ActiveManager()
	if err != nil || m.Store.Snapshot().UpgradeIsFinished() {
		return err
	}
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return err
	}

	if m.IsFork() {
		return control.CheckManagersAreUpgraded(m.Store.Snapshot())
	}
	_, err = c.control.FinishUpgrade(ctx)
	return err
}
