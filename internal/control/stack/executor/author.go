package executor

import (
	"context"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// findRevocation returns the failure of a rollout whose author has lost the role for its remaining changes, or nil.
func findRevocation(snap *store.Snapshot, stack *cluster.Stack, view *rollout.View) *rollout.Failure {
	r := stack.Rollout
	isGoingBack := r.IsRollback || len(r.Undo) > 0 || r.WriteCheck != nil
	hasNothingToStop := (isGoingBack || view.IsWritten()) && view.Activity() != rollout.Restoring // a restore discards writes
	if hasNothingToStop || !HasLostRole(snap, r, stack.ID) {
		return nil
	}

	t := view.Fail("", "")
	t.Reason = "the token or role with which " + r.Author.Name + " deployed it was revoked"
	if slices.Contains(r.Author.Accounts, rollout.RotatedAccount) {
		t.Reason = "the swarm's keys were replaced during its rollout"
	}
	return t
}

// HasLostRole reports whether the author of a rollout has lost the role for it. The changes are made with the grants of
// the request, so what an admin has begun needs an admin to its end.
func HasLostRole(snap *store.Snapshot, r *cluster.Rollout, stack string) bool {
	if len(r.Author.Accounts) == 0 {
		return false
	}

	now := roles.Person{Grants: listCurrentGrants(snap, r), Records: func() *store.Snapshot { return snap }}
	wasAdmin := roles.Person{Grants: r.Author.Grants}.May(roles.Administer, "")
	isDemoted := wasAdmin && !now.May(roles.Administer, "")
	return isDemoted || !now.May(roles.Deploy, stack)
}

// ActAs returns a context in which the draft's requests need the roles of an author.
func ActAs(ctx context.Context, d control.Draft, author cluster.Author) context.Context {
	if author.Name == "" {
		return ctx
	}

	ctx = roles.WithPerson(ctx, roles.Person{Name: author.Name, Via: author.Via, Grants: author.Grants})
	return roles.WithRecords(ctx, d.State)
}

// listCurrentGrants returns what the accounts of a rollout's author grant now. Expiry does not count: a rollout may
// outlast the short-lived credentials that began it.
func listCurrentGrants(snap *store.Snapshot, r *cluster.Rollout) (grants []cluster.Grant) {
	for _, name := range r.Author.Accounts {
		a, ok := store.Get[*cluster.Account](snap, name)
		if !ok {
			continue
		}

		// A younger account has only the name of a removed one. The index guards against a clock that was set back.
		isReplacement := a.Version.Index > r.BaseIndex && a.CreatedAt.After(r.StartedAt)
		if !isReplacement {
			grants = append(grants, a.Grants...)
		}
	}
	return grants
}
