package control

import (
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

// maxPipelineSessions limits the sessions of one account ci:NAME, of which each command has its own. A further one ends
// the oldest.
const maxPipelineSessions = 200

var (
	errSpentCode = errdefs.ErrUnauthenticated.WithMessage(
		"the code is wrong, was used or has expired: run 'shoal context login' again")
	errChangedGrant = errdefs.ErrConflict.WithMessage("the grant or the console was changed meanwhile: try again")
)

// deriveSession creates a session for the person of another: a one-time code from a browser's session, or a bearer in
// place of a code.
func deriveSession(tx *store.Tx, r cluster.SignIn, now time.Time) error {
	parent, ok := store.Get[*cluster.Session](tx.Snapshot, r.From)
	if !ok || parent.Bearer || parent.Code == r.Session.Code || !now.Before(parent.EndsAt) {
		return errSpentCode
	}

	session := &cluster.Session{
		ID:       r.Session.ID,
		Name:     parent.Name,
		OIDC:     parent.OIDC,
		Accounts: parent.Accounts,
		Bearer:   parent.Code,
		Code:     !parent.Code,
	}
	session.EndsAt = now.Add(session.Lifetime())

	if session.Bearer {
		tx.Write(store.Delete(parent))
		auditSignIn(tx, session, "for the command line")
	} else {
		// The browser's session is written unchanged, so that a concurrent logout conflicts and then sees the code.
		tx.Write(store.PutSpec(parent.Clone()))
		deleteOldestSessions(tx, maxSessions-2, func(s *cluster.Session) bool {
			return s.Name == parent.Name && s.ID != parent.ID
		})
	}

	tx.Write(store.Create(session))
	return nil
}

// startPipelineSession creates the session of a CI's job.
func startPipelineSession(tx *store.Tx, r cluster.SignIn, now time.Time) error {
	session := r.Session
	if tx.Console() == nil || len(r.Trusts) != len(session.Accounts) {
		return errChangedGrant
	}

	for i, name := range session.Accounts {
		a, ok := store.Get[*cluster.Account](tx.Snapshot, name)
		if !ok || !a.CI.Equal(&r.Trusts[i]) {
			return errChangedGrant
		}

		// The account is written unchanged, so that a concurrent grant conflicts and then sees this session.
		tx.Write(store.PutSpec(a.Clone()))
	}

	isKnown := false // the activity gets one entry for all commands of a pipeline
	deleteOldestSessions(tx, maxPipelineSessions-1, func(s *cluster.Session) bool {
		isKnown = isKnown || s.Name == session.Name
		return s.IsPipeline() && s.Accounts[0] == session.Accounts[0]
	})

	session.Bearer = true
	session.EndsAt = now.Add(session.Lifetime())
	tx.Write(store.Create(&session))
	if !isKnown {
		auditSignIn(tx, &session, "")
	}
	return nil
}

func auditSignIn(tx *store.Tx, s *cluster.Session, detail string) {
	audit.Write(tx, roles.Person{Name: s.Name, Via: s.Via()}, cluster.Audit{
		Action: "start",
		Object: cluster.KindSession,
		Name:   s.Name,
		Detail: detail,
	})
}

// setTrust says whose jobs stand for a pipeline's account; nil keeps that. A change ends the account's sessions.
func setTrust(tx *store.Tx, a *cluster.Account, trust *cluster.CITrust) error {
	switch {
	case trust != nil && !a.IsPipeline():
		return invalidArgument("%s is no pipeline: --issuer and --claim are for a name such as ci:shop", a.ID)
	case trust == nil && a.IsPipeline() && a.CI == nil:
		return invalidArgument("%s is new: add --issuer URL and --claim NAME=VALUE, to say whose jobs it is for", a.ID)
	case trust == nil || trust.Equal(a.CI):
		return nil
	}

	if err := trust.Validate(); err != nil {
		return err
	}

	a.CI = trust
	deleteSessions(tx, func(s *cluster.Session) bool { return slices.Contains(s.Accounts, a.ID) })
	return nil
}
