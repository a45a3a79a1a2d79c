package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/offboarding"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	invitationLifetime = 24 * time.Hour
	maxAccounts        = 1000
)

// CreateUser creates a user, who chooses a password with the key of the request's invitation.
func (c *Control) CreateUser(ctx context.Context, r cluster.AccountRequest) error {
	return c.editAccount(ctx, r.Name, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index != 0 && a.IsUser() {
			return errdefs.ErrAlreadyExists.WithMessage(fmt.Sprintf(
				"user %s exists already: for a new link, run 'shoal console user reset %[1]s'", a.ID))
		}
		if err := setGrants(tx, a, r.Roles, r.SafePolicy); err != nil {
			return err
		}
		return c.invite(ctx, tx, a, r.Invitation)
	})
}

// ResetUser replaces a user's password and sessions with a new invitation. The second factor stays, so that the link
// alone opens nothing.
func (c *Control) ResetUser(ctx context.Context, r cluster.AccountRequest) error {
	return c.editAccount(ctx, r.Name, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index == 0 {
			return accountNotFound(a.ID)
		}

		deleteSessions(tx, func(s *cluster.Session) bool { return slices.Contains(s.Accounts, a.ID) })
		return c.invite(ctx, tx, a, r.Invitation)
	})
}

// GrantRoles replaces an account's roles. It creates the account of a group, a mail address or a pipeline.
func (c *Control) GrantRoles(ctx context.Context, r cluster.AccountRequest) error {
	return c.editAccount(ctx, r.Name, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index == 0 && a.IsToken() {
			return accountNotFound(a.ID)
		}
		if a.Version.Index == 0 && a.IsUser() {
			return errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
				"user %s not found: run 'shoal console user create', or name group:GROUP or mail:ADDRESS", a.ID))
		}
		if err := setGrants(tx, a, r.Roles, r.SafePolicy); err != nil {
			return err
		}
		if a.Version.Index == 0 || (r.CI != nil && !r.CI.Equal(a.CI)) {
			if err := setCreator(ctx, tx, a); err != nil {
				return err
			}
		}
		if err := setTrust(tx, a, r.CI); err != nil {
			return err
		}

		tx.Write(store.PutSpec(a))
		return nil
	})
}

// RemoveAccount removes an account, and the sessions that have roles from it.
func (c *Control) RemoveAccount(ctx context.Context, r cluster.AccountRequest) error {
	return c.editAccount(ctx, r.Name, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index == 0 {
			return accountNotFound(a.ID)
		}

		deleteSessions(tx, func(s *cluster.Session) bool { return slices.Contains(s.Accounts, a.ID) })
		tx.Write(store.Delete(a))
		return nil
	})
}

// ReportRevocation runs a change that may take roles from the account or person with the name, and returns what became
// of their credentials.
func (c *Control) ReportRevocation(ctx context.Context, name string, change func() error) (shoalapi.Revocation, error) {
	m, before, err := c.ReadSnapshot(ctx)
	if err != nil {
		return shoalapi.Revocation{}, err
	}

	var wasApplied bool
	if request, ok := once.FromContext(ctx); ok && request.Attempt > 0 {
		wasApplied, _ = m.Store.Applied(request) // the change reports the error
	}
	if err := change(); err != nil {
		return shoalapi.Revocation{}, err
	}
	if roles.Require(ctx, roles.Administer, "") != nil { // a change that writes nothing passes no check of the role
		return shoalapi.Revocation{}, nil
	}
	if wasApplied {
		return offboarding.Unknown(), nil
	}

	return offboarding.Describe(before, m.Store.Snapshot(), name, m.Store.Now()), nil
}

// setCreator records that the person in ctx makes the account's token, invitation or grant.
func setCreator(ctx context.Context, tx *store.Tx, a *cluster.Account) (err error) {
	who, _ := roles.PersonFrom(ctx)
	a.CreatedBy = who.Name
	a.CreatorAccount, err = offboarding.CreatorAccount(tx.Snapshot, who)
	return err
}

// editAccount calls edit with a copy of the account, or with a new one at version 0.
func (c *Control) editAccount(ctx context.Context, name string, edit func(*store.Tx, *cluster.Account) error) error {
	id, err := cluster.ParseAccountName(name)
	if err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		old, ok := store.Get[*cluster.Account](tx.Snapshot, id)
		if !ok && tx.Count(cluster.KindAccount) >= maxAccounts {
			return invalidArgument("there are %d accounts, which is the limit: grant roles to groups", maxAccounts)
		}

		hadAdmin := hasAdminPerson(tx.Snapshot)
		if err := edit(tx, new(*cmp.Or(old, &cluster.Account{ID: id}))); err != nil {
			return err
		}

		// Whoever uses a manager's socket or a token can still appoint an admin afterwards.
		who, _ := roles.PersonFrom(ctx)
		isSignedIn := who.Via == "password" || who.Via == "OIDC"
		if isSignedIn && hadAdmin && !hasAdminPerson(tx.Snapshot) {
			return refusal("%s is the last admin who can sign in: give another person the role admin first", id)
		}
		return nil
	})
}

// hasAdminPerson reports whether anybody can sign in to the console as an admin. An open invitation is not enough,
// since it may expire unused.
func hasAdminPerson(snap *store.Snapshot) bool {
	hasProvider := snap.Console() != nil && snap.Console().Spec.OIDC.Issuer != ""
	for a := range store.List[*cluster.Account](snap) {
		isOfProvider := !a.IsUser() && !a.IsToken() && !a.IsPipeline()
		if (a.PasswordHash != "" || (isOfProvider && hasProvider)) && roles.IsAdminAccount(snap, a.ID) {
			return true
		}
	}
	return false
}

// setGrants gives an account that is yet to be written its roles, and their stacks the safe policy.
func setGrants(tx *store.Tx, a *cluster.Account, texts []string, safePolicy *bool) (err error) {
	a.Grants, err = cluster.ParseGrants(texts...)
	if err != nil {
		return err
	}
	if len(a.Grants) == 0 {
		return invalidArgument("%s needs a role: viewer, operator or admin; for one stack, operator:STACK", a.ID)
	}
	return AddSafePolicies(tx, a.Grants, safePolicy)
}

func (c *Control) invite(ctx context.Context, tx *store.Tx, a *cluster.Account, invitation string) error {
	m, err := c.ActiveManager()
	switch {
	case err != nil:
		return err
	case a.IsToken():
		return invalidArgument("%s names a token, which has no password: use 'shoal token create'", a.ID)
	case a.IsPipeline():
		return invalidArgument("%s names a pipeline, which has no password: use 'shoal console grant'", a.ID)
	case !a.IsUser():
		return invalidArgument("%s signs in by OIDC and has no password: use 'shoal console grant'", a.ID)
	case tx.Console() == nil:
		return invalidArgument("there is no console to invite %s to: run 'shoal console serve --host NAME' first", a.ID)
	case !isTokenHash(invitation):
		return invalidArgument("invalid invitation: give the SHA-256 of a random key, in hexadecimal")
	}

	if err := setCreator(ctx, tx, a); err != nil {
		return err
	}

	a.PasswordHash = ""
	a.Invitation = invitation
	a.InvitedUntil = m.Store.Now().Add(invitationLifetime)
	tx.Write(store.PutSpec(a))
	return nil
}

func isTokenHash(text string) bool {
	empty := cluster.HashToken("")
	return len(text) == len(empty) && text != empty
}

func accountNotFound(name string) error {
	if name, ok := strings.CutPrefix(name, cluster.TokenPrefix); ok {
		return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("no such token: %s", name))
	}
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%q not found: 'shoal console user ls' lists everybody", name))
}

func describeAccounts(snap *store.Snapshot, now time.Time) []cluster.AccountStatus {
	signedIn := map[string][]string{}
	for s := range store.List[*cluster.Session](snap) {
		for _, account := range s.Accounts {
			if now.Before(s.EndsAt) {
				signedIn[account] = append(signedIn[account], s.Name)
			}
		}
	}

	out := []cluster.AccountStatus{}
	for a := range store.List[*cluster.Account](snap) {
		if a.IsToken() {
			continue
		}

		status := a.Status(now)
		slices.Sort(signedIn[a.ID])
		status.SignedIn = append([]string{}, slices.Compact(signedIn[a.ID])...)
		out = append(out, status)
	}

	return out
}
