package control

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/offboarding"
	"shoal.dev/shoal/internal/control/roles"
)

// maxSessions limits the sessions of one person. A further sign-in ends the oldest.
const maxSessions = 20

// SignIn creates a session. It fails if what the person was checked against has changed since. A new password,
// or a change of the second factor, ends their other sessions.
func (c *Control) SignIn(ctx context.Context, r cluster.SignIn) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	start := startBrowserSession
	switch {
	case r.From != "":
		start = deriveSession
	case r.Session.IsPipeline():
		start = startPipelineSession
	}

	return m.Update(ctx, func(tx *store.Tx) error { return start(tx, r, m.Store.Now()) })
}

func startBrowserSession(tx *store.Tx, r cluster.SignIn, now time.Time) error {
	if err := confirmSignIn(tx, r); err != nil {
		return err
	}

	session := r.Session
	changesFactor := r.FactorUse == cluster.FactorEnrolled || r.FactorUse == cluster.FactorRemoved
	if r.PasswordHash != "" || changesFactor {
		deleteSessions(tx, func(s *cluster.Session) bool { return slices.Contains(s.Accounts, session.Name) })
	} else {
		deleteOldestSessions(tx, maxSessions-1, func(s *cluster.Session) bool { return s.Name == session.Name })
	}

	var details []string
	if r.PasswordHash != "" {
		details = append(details, "with a new password")
	}
	if r.FactorUse != "" {
		details = append(details, describeFactorUse(r))
	}

	session.EndsAt = now.Add(session.Lifetime())
	tx.Write(store.Create(&session))
	auditSignIn(tx, &session, strings.Join(details, "; "))
	return nil
}

func confirmSignIn(tx *store.Tx, r cluster.SignIn) error {
	settings := tx.Console()
	if settings != nil && r.Session.OIDC && settings.Version.Index == r.Version {
		return nil
	}

	old, ok := store.Get[*cluster.Account](tx.Snapshot, r.Session.Name)
	if settings == nil || r.Session.OIDC || !ok || old.Version.Index != r.Version {
		return errdefs.ErrConflict.WithMessage("the account or the console was changed meanwhile: sign in again")
	}

	// The account is written even if unchanged, so that a concurrent reset conflicts and then sees this session.
	a := *old
	a.PasswordHash = cmp.Or(r.PasswordHash, a.PasswordHash)
	a.Invitation = ""
	if err := applyFactorUse(tx, &a, r); err != nil {
		return err
	}

	tx.Write(store.PutSpec(&a))
	return nil
}

// deleteOldestSessions leaves at most keep of the sessions that match. It never deletes a token's.
func deleteOldestSessions(tx *store.Tx, keep int, matches func(*cluster.Session) bool) {
	own := slices.DeleteFunc(slices.Collect(store.List[*cluster.Session](tx.Snapshot)), func(s *cluster.Session) bool {
		return !matches(s) || s.IsToken()
	})
	slices.SortFunc(own, func(a, b *cluster.Session) int { return cmp.Compare(b.Version.Index, a.Version.Index) })

	for _, s := range own[min(len(own), keep):] {
		tx.Write(store.Delete(s))
	}
}

// EndSessions ends the sessions that the request names: by person, by account, or by a session's ID. A person
// of an OIDC provider need not have one any more, since this is how an admin asks what she holds.
func (c *Control) EndSessions(ctx context.Context, r cluster.AccountRequest) error {
	id, _ := cluster.ParseAccountName(r.Name) // a person's name need not be an account's
	if strings.HasPrefix(id, cluster.TokenPrefix) {
		return invalidArgument("a token cannot sign in again: run 'shoal token rm %s'", tokenName(id))
	}

	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		ended := deleteSessions(tx, func(s *cluster.Session) bool {
			named := s.ID == r.Name || strings.EqualFold(s.Name, r.Name) || slices.Contains(s.Accounts, id)
			return (named && !s.IsToken()) || (s.OIDC && offboarding.IsMemberNamed(s.Name, r.Name))
		})
		_, hasAccount := store.Get[*cluster.Account](tx.Snapshot, id)
		if !hasAccount && ended == 0 && !offboarding.IsFormerMember(snap, r.Name) {
			return accountNotFound(r.Name)
		}

		if who, ok := roles.PersonFrom(ctx); ok && ended > 0 {
			audit.Write(tx, who, cluster.Audit{Action: "end", Object: cluster.KindSession, Name: r.Name})
		}
		return nil
	})
}

func deleteSessions(tx *store.Tx, matches func(*cluster.Session) bool) (count int) {
	for s := range store.List[*cluster.Session](tx.Snapshot) {
		if matches(s) {
			tx.Write(store.Delete(s))
			count++
		}
	}
	return count
}
