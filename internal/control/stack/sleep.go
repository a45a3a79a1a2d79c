package stack

import (
	"context"
	"maps"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

// WithObserver lets the controller say when a stack was last used. observe returns nil on a follower.
func (c *Controller) WithObserver(observe func() reconcile.Observed) *Controller {
	c.observe = observe
	return c
}

// StackSleep returns whether a stack is asleep, or why it is not.
func (c *Controller) StackSleep(ctx context.Context, name string) (*shoalapi.StackSleep, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if !visible.To(ctx).SeesStack(name) || len(snap.StackServices(name)) == 0 {
		return nil, apierr.NotFound("stack", name)
	}

	return new(idle.Describe(snap, name, c.findObserved(), m.Store.Now())), nil
}

// findObserved returns the nodes' reports, or nil on a follower.
func (c *Controller) findObserved() reconcile.Observed {
	if c.observe == nil {
		return nil
	}
	return c.observe()
}

// PutStackToSleep lets a stack fall asleep now. A request that arrives meanwhile keeps it awake.
func (c *Controller) PutStackToSleep(ctx context.Context, name string) error {
	return c.changeSleep(ctx, name, "sleep", func(snap *store.Snapshot, now time.Time) ([]store.Change, error) {
		return idle.PutToSleep(snap, name, c.findObserved(), now)
	})
}

// WakeStack lets a stack wake. With isForced it does not wait for memory, which may take other stacks down and so
// requires the admin role.
func (c *Controller) WakeStack(ctx context.Context, name string, isForced bool) error {
	if isForced {
		if err := roles.Require(ctx, roles.Administer, ""); err != nil {
			return err
		}
	}

	return c.changeSleep(ctx, name, "wake", func(snap *store.Snapshot, now time.Time) ([]store.Change, error) {
		return idle.Wake(snap, name, isForced, now), nil
	})
}

// changeSleep writes the changes of a command, and its entry in the audit log.
func (c *Controller) changeSleep(
	ctx context.Context,
	name, action string,
	plan func(*store.Snapshot, time.Time) ([]store.Change, error),
) error {
	m, err := c.control.ManagerFor(ctx, roles.Deploy, name)
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		if len(tx.StackServices(name)) == 0 {
			return apierr.NotFound("stack", name)
		}

		changes, err := plan(tx.Snapshot, m.Store.Now())
		if err != nil || len(changes) == 0 {
			return err
		}

		for _, change := range changes {
			tx.Write(change)
		}
		audit.WriteForStack(ctx, tx, name, action, "")
		return nil
	})
}

// checkSleep refuses a deploy whose stack has the label for sleep, and could not be woken. A rollback is never refused
// for that: its stack merely stays awake. snap has all of the submission.
func checkSleep(snap *store.Snapshot, sub *submission) error {
	specs, hasSleeper := control.StackSpecs(snap, sub.stack), false
	for spec := range maps.Values(sub.specs()) {
		hasSleeper = hasSleeper || cluster.MaySleep(&spec)
	}
	if !hasSleeper || !sub.cause.IsDeploy() {
		return nil
	}

	if obstacle := idle.FindObstacle(specs); obstacle != "" {
		return apierr.Refusal("stack %s cannot have the label %s: %s", sub.stack, cluster.LabelSleepAfter, obstacle)
	}

	return nil
}

// describeSleep returns [shoalapi.Stack.Sleep].
func describeSleep(snap *store.Snapshot, name string, now time.Time) *shoalapi.StackSleep {
	if described := idle.Describe(snap, name, nil, now); len(described.Services) > 0 {
		return &described
	}
	return nil
}
