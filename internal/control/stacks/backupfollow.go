package stacks

import (
	"cmp"
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// findRemovedFollow returns the Git deployment that was removed with the stack and the state that has it, or nil. Only
// the stack's last state counts, so that settings and keys which a user has replaced do not come back.
func (s *backupSearch) findRemovedFollow() (*cluster.Follow, *store.Snapshot) {
	if _, follows := store.Get[*cluster.Follow](s.live, s.stack); follows {
		return nil, nil
	}

	var lastSeen time.Time
	for _, state := range s.states {
		if len(state.snap.StackServices(s.stack)) == 0 {
			continue
		}

		lastSeen = cmp.Or(lastSeen, state.At)
		if f, follows := store.Get[*cluster.Follow](state.snap, s.stack); follows || !s.mayBeInRemoval(state, lastSeen) {
			return f, state.snap
		}
	}
	return nil, nil
}

// describeFollow returns the plan's note on a Git deployment that the stack had, and does not have today.
func (s *backupSearch) describeFollow() []string {
	if f, _ := s.findRemovedFollow(); f != nil {
		return []string{"The Git deployment from " + f.Spec.Source() + " comes back. " +
			"It is paused until you run 'shoal stack sync " + s.stack + "'."}
	}

	_, follows := store.Get[*cluster.Follow](s.live, s.stack)
	if _, followed := findSaved[*cluster.Follow](s, s.stack); followed && !follows {
		return []string{"The stack no longer deploys from Git. To set that up again, use 'shoal stack follow'."}
	}
	return nil
}

// restoreFollow brings back a removed stack's Git deployment, paused. It keeps its owner, so it stays stopped if that
// person has lost the role meanwhile.
func (s *backupSearch) restoreFollow(ctx context.Context, d draft, sub *submission) error {
	old, saved := s.findRemovedFollow()
	if _, follows := store.Get[*cluster.Follow](d.snapshot(), s.stack); follows || old == nil {
		return nil
	}

	for _, name := range old.Spec.Secrets() {
		// Only the stack's own secrets went with it. A user has removed any other on purpose.
		_, exists := d.snapshot().SecretByName(name)
		if exists || !saved.MayFollowWith(name, s.stack, false) {
			continue
		}

		secret, _ := saved.SecretByName(name)
		spec := secret.Spec
		spec.Data = readFile(saved, secret.ID).data
		sub.act("Creating secret %s", name)
		if _, err := d.CreateSecret(ctx, spec); err != nil {
			return failedTo("restore secret", name, err)
		}
	}

	d.put(func(tx *store.Tx) {
		tx.Write(store.Create(&cluster.Follow{
			ID:       s.stack,
			Spec:     old.Spec,
			Owner:    old.Owner,
			IsPaused: true,
			Status:   cluster.FollowStatus{HostKey: old.Status.HostKey},
		}))
	})
	return nil
}
