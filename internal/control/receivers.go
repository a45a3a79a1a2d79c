package control

import (
	"cmp"
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/notify"
)

// Receivers lists the receivers by name.
func (c *Control) Receivers(ctx context.Context) (all []cluster.ReceiverStatus, err error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	unheard := notify.FindUnheardAlert(snap, m.Store.Now())
	for r := range store.List[*cluster.Receiver](snap) {
		warning := warnOfAlertNames(snap, cluster.SilenceSpec{Stack: r.Spec.Stack})
		if r.Spec.Type == cluster.ReceiverHeartbeat && unheard != nil {
			warning = "paused, because no receiver gets the critical alert: " + unheard.What
		}

		all = append(all, cluster.ReceiverStatus{
			ID:       r.ID,
			Spec:     r.Spec,
			Delivery: r.Delivery,
			Queued:   len(snap.Notices(r.ID)),
			Warning:  warning,
		})
	}

	slices.SortFunc(all, func(a, b cluster.ReceiverStatus) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	return all, nil
}

// Receiver returns the receiver with the given name or ID.
func (c *Control) Receiver(ctx context.Context, ref string) (*cluster.Receiver, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	return findReceiver(snap, ref)
}

func findReceiver(snap *store.Snapshot, ref string) (*cluster.Receiver, error) {
	return findRecord(snap, "receiver", ref, func(r *cluster.Receiver) string { return r.Spec.Name })
}

// CreateReceiver adds a receiver and returns its ID.
func (c *Control) CreateReceiver(ctx context.Context, spec cluster.ReceiverSpec) (string, error) {
	id, claim := once.RecordID(ctx), cluster.ClaimName(cluster.KindReceiver, spec.Name)
	return id, c.Write(ctx, func(tx *store.Tx) error {
		if _, ok := store.Get[*cluster.Claim](tx.Snapshot, claim); ok {
			return errdefs.ErrAlreadyExists.WithMessage(
				"receiver " + spec.Name + " already exists: change it with 'shoal alert receiver update'")
		}
		if err := checkRoom[*cluster.Receiver](tx, "receivers", maxReceivers); err != nil {
			return err
		}

		tx.Write(store.Create(&cluster.Receiver{ID: id, Spec: spec}))
		tx.Write(store.Create(&cluster.Claim{ID: claim, Owner: id, OwnerName: spec.Name}))
		return checkReceiver(tx, &spec)
	})
}

// UpdateReceiver replaces a receiver's settings. Its queued notices are kept.
func (c *Control) UpdateReceiver(ctx context.Context, ref string, spec cluster.ReceiverSpec) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		old, err := findReceiver(tx.Snapshot, ref)
		if err != nil {
			return err
		}
		if spec.Name != old.Spec.Name || spec.Type != old.Spec.Type {
			return invalidArgument("the name and type of receiver %s cannot change: create a new one", old.Spec.Name)
		}

		r := *old
		r.Spec = spec
		tx.Write(store.PutSpec(&r))
		return checkReceiver(tx, &spec)
	})
}

// checkReceiver validates the settings, and makes the transaction conflict with a removal of their secret.
func checkReceiver(tx *store.Tx, spec *cluster.ReceiverSpec) error {
	if err := spec.Validate(); err != nil {
		return err
	}
	if err := notify.CheckSecret(tx.Snapshot, spec); err != nil {
		return invalidArgument("%s", err)
	}

	if s, ok := tx.SecretByName(spec.SecretName()); ok {
		touchNameClaims(tx, cluster.KindSecret, map[string]string{s.ID: s.Spec.Name})
	}
	return nil
}

// RemoveReceiver removes a receiver. The alert planner drops its queued notices.
func (c *Control) RemoveReceiver(ctx context.Context, ref string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		r, err := findReceiver(tx.Snapshot, ref)
		if err != nil {
			return err
		}

		tx.Write(store.Delete(r))
		releaseClaim(tx, cluster.ClaimName(cluster.KindReceiver, r.Spec.Name), r.ID)
		return nil
	})
}
