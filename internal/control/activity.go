package control

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/offboarding"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
)

// onBehalfOf wraps fn so that its writes are checked against the person's roles, and audited. Doing both in the
// transaction covers every route, and leaves no gap between the check and the write.
func onBehalfOf(
	ctx context.Context,
	who roles.Person,
	now func() time.Time,
	fn func(*store.Tx) error,
) func(*store.Tx) error {
	return func(tx *store.Tx) error {
		if err := fn(tx); err != nil {
			return err
		}

		events := tx.Events()
		for _, e := range events {
			if err := who.CheckChange(tx.Snapshot, e); err != nil {
				return withoutHiddenNames(who, tx.Snapshot, e, err)
			}
			if who.May(roles.Administer, "") {
				continue
			}
			if err := checkRouteLimit(tx.Snapshot, e); err != nil {
				return err
			}
			if err := checkStackLimits(tx.Snapshot, e); err != nil {
				return err
			}
			if err := checkRoleShare(who, tx.Snapshot, e); err != nil {
				return err
			}
		}

		offboarding.End(tx, who, events, now())
		if audit.GetsEntries(ctx) {
			audit.Record(tx, who)
		}
		return nil
	}
}

// withoutHiddenNames returns the refusal of a change. If the person does not see its record, which happens when another
// stack uses something of theirs, it names neither that nor its stack.
func withoutHiddenNames(who roles.Person, snap *store.Snapshot, e store.Event, refusal error) error {
	if e.Old == nil || visible.StackOf(snap, e.Old) == "" || visible.For(who).Sees(snap, e.Old) {
		return refusal
	}
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
		"that would change another stack's %s too: ask an admin", e.Kind))
}

// Activity lists the audit entries that the person in ctx may see, newest first.
func (c *Control) Activity(ctx context.Context, q cluster.AuditQuery) ([]*cluster.Audit, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	reader, _ := roles.PersonFrom(ctx)
	return visible.Public(visible.For(reader), audit.List(snap, reader, q)), nil
}

// RecordEvent adds an entry to the audit log, unless the log has enough of its kind.
func (c *Control) RecordEvent(ctx context.Context, event audit.Limited) error {
	select {
	case c.eventSem <- struct{}{}:
		defer func() { <-c.eventSem }()
	case <-ctx.Done():
		return ctx.Err()
	}

	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		event.Write(tx, event.Room(snap))
		return nil
	})
}

// AllowShell checks that the person in ctx may open a shell in the task, and records that they did.
func (c *Control) AllowShell(ctx context.Context, ref string) error {
	return c.allowInside(ctx, ref, audit.ActionShell, "")
}

// allowInside checks the right to a shell in the task, and records the action for which it is used.
func (c *Control) allowInside(ctx context.Context, ref, action, detail string) error {
	who, _ := roles.PersonFrom(ctx)
	return c.Write(ctx, func(tx *store.Tx) error {
		t, err := findVisible(ctx, tx.Snapshot, "task", ref, taskName)
		if err != nil {
			return err
		}
		if err := who.CheckShell(tx.Snapshot, t); err != nil {
			return err
		}

		audit.Write(tx, who, cluster.Audit{
			Action: action,
			Object: cluster.KindTask,
			Name:   t.Name(),
			Stack:  t.Labels[cluster.LabelStack],
			Detail: detail,
		})
		return nil
	})
}

// Write runs [Manager.Update] after a read barrier, for changes that succeed without writing if there is nothing to do.
func (c *Control) Write(ctx context.Context, fn func(*store.Tx) error) error {
	m, _, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	return m.Update(ctx, fn)
}
