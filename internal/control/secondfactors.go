package control

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// ResetSecondFactor removes a user's second factor and sessions. The password stays.
func (c *Control) ResetSecondFactor(ctx context.Context, r cluster.AccountRequest) error {
	return c.editAccount(ctx, r.Name, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index == 0 {
			return accountNotFound(a.ID)
		}
		if !a.IsUser() {
			return invalidArgument("%s has no password, and so no second factor: see 'shoal console user ls'", a.ID)
		}

		// The lost device may be signed in.
		deleteSessions(tx, func(s *cluster.Session) bool { return slices.Contains(s.Accounts, a.ID) })
		a.SecondFactor = nil
		tx.Write(store.PutSpec(a))
		return nil
	})
}

// SetSecondFactorPolicy sets whether every user with a password needs a second factor. If so, it signs out the users
// who have none.
func (c *Control) SetSecondFactorPolicy(ctx context.Context, policy cluster.SecondFactorPolicy) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		stored, ok := store.Get[*cluster.Console](tx.Snapshot, cluster.SingletonID)
		if !ok {
			return invalidArgument("there is no console to sign in to: run 'shoal console serve --host NAME' first")
		}
		if stored.RequiresSecondFactor == policy.Required {
			return nil
		}

		settings := cluster.ShallowCopy(stored)
		settings.RequiresSecondFactor = policy.Required
		tx.Write(store.PutSpec(settings))
		if policy.Required {
			signOutUsersWithoutFactor(tx)
		}
		return nil
	})
}

func signOutUsersWithoutFactor(tx *store.Tx) {
	lacksFactor := map[string]bool{}
	for a := range store.List[*cluster.Account](tx.Snapshot) {
		if a.IsUser() && a.SecondFactor == nil {
			lacksFactor[a.ID] = true
			// The account is written unchanged, so that a concurrent sign-in conflicts and then sees the requirement.
			tx.Write(store.PutSpec(a.Clone()))
		}
	}

	deleteSessions(tx, func(s *cluster.Session) bool { return !s.OIDC && lacksFactor[s.Name] })
}

// applyFactorUse stores in a what a sign-in has done with its second factor. It refuses a sign-in that has skipped the
// factor.
func applyFactorUse(tx *store.Tx, a *cluster.Account, r cluster.SignIn) error {
	skipsFactor := a.SecondFactor != nil && r.FactorUse == ""
	endsWithoutFactor := r.SecondFactor == nil || r.FactorUse == ""
	if skipsFactor || (tx.Console().RequiresSecondFactor && endsWithoutFactor) {
		return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
			"%s needs a second factor: reload the page, and sign in again", a.ID))
	}
	if r.FactorUse == "" {
		return nil
	}

	a.SecondFactor = r.SecondFactor
	return nil
}

// describeFactorUse returns the words for the audit log, or "" for a sign-in without a second factor.
func describeFactorUse(r cluster.SignIn) string {
	switch r.FactorUse {
	case cluster.FactorCode:
		return "with a second factor"
	case cluster.FactorRecoveryCode:
		return "with a recovery code, " + text.Count(len(r.SecondFactor.RecoveryCodes), "code") + " left"
	case cluster.FactorEnrolled:
		return "with a new second factor"
	case cluster.FactorRemoved:
		return "removed the second factor"
	}
	return ""
}
