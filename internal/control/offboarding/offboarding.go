// Package offboarding decides what becomes of the credentials of a person or a token that loses a role.
//
// [End] ends what only an admin's role has justified, and what nothing else depends on: unused one-time join tokens and
// open invitations. It runs in every transaction of a person, so no route can forget it. [Describe] lists those, and
// everything that Shoal leaves to the user because ending it could lock out the swarm or break a pipeline. Sessions end
// with their account, and Git deployments and rollouts check their author's role by themselves.
// See docs/internals/design/authentication.md.
package offboarding

import (
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

// holder is somebody who loses a role: an account, or a person of an OIDC provider.
type holder struct {
	// account is empty for a person of a provider, who has left it while the accounts of her groups stay.
	account string
	// names has the names under which the holder's requests are recorded, as far as the account's ID does not tell.
	names         []string
	before, after roles.Person
	// assumedGroups has the groups whose roles count toward before, although the holder may not have been in them.
	assumedGroups []string
}

// newHolder describes the change of an account. after is nil if it was removed. snap has its sessions, if any are left.
func newHolder(snap *store.Snapshot, before, after *cluster.Account) holder {
	records := func() *store.Snapshot { return snap }
	h := holder{
		account: before.ID,
		before:  roles.Person{Grants: before.Grants, Records: records},
		after:   roles.Person{Records: records},
	}
	if after != nil && after.CI.Equal(before.CI) { // other claims let other jobs in
		h.after.Grants = after.Grants
	}

	for s := range store.List[*cluster.Session](snap) {
		if slices.Contains(s.Accounts, before.ID) {
			h.names = append(h.names, s.Name)
		}
	}
	return h
}

// loses reports whether the holder could do the action before, and no longer can.
func (h holder) loses(a roles.Action, stack string) bool {
	return h.before.May(a, stack) && !h.after.May(a, stack)
}

// isNamed reports whether a name in a record or in the audit log is the holder's.
func (h holder) isNamed(name string) bool {
	grant, _, _ := strings.Cut(name, " (") // a CI's job is "ci:NAME (PIPELINE)"
	isAccount := name == h.account || cluster.MailPrefix+cluster.LowerASCII(name) == h.account ||
		(strings.HasPrefix(name, cluster.CIPrefix) && grant == h.account)
	return name != "" && (isAccount || slices.Contains(h.names, name))
}

// hasMade reports whether the holder has made a credential. One from before 0.7.0 has only a name.
func (h holder) hasMade(createdBy, creatorAccount string) bool {
	if creatorAccount != "" && h.account != "" {
		// A person with a grant for her address may have acted as a group's member.
		return creatorAccount == h.account || (isGroup(creatorAccount) && cluster.MailPrefix+createdBy == h.account)
	}
	return h.isNamed(createdBy)
}

func (h holder) hasOpenJoinToken(t cluster.OneTimeToken, now time.Time) bool {
	return t.NodeID == "" && now.Before(t.ExpiresAt) && h.hasMade(t.CreatedBy, t.CreatorAccount)
}

func (h holder) hasOpenInvitation(a *cluster.Account, now time.Time) bool {
	return a.Invitation != "" && now.Before(a.InvitedUntil) && h.hasMade(a.CreatedBy, a.CreatorAccount)
}

// CreatorAccount returns the account that makes a person an admin, to be stored with a credential that they create. It
// returns "" for a user of a manager's own API.
//
// It fails if the role has ended during the request, since [End] has run by then and would miss the credential.
func CreatorAccount(snap *store.Snapshot, who roles.Person) (string, error) {
	hasSession := slices.Contains([]string{"token", "CI", "OIDC", "password"}, who.Via)
	if !hasSession || !who.May(roles.Administer, "") || snap.Console() == nil {
		return "", nil
	}

	for s := range store.List[*cluster.Session](snap) {
		if s.Name != who.Name || s.Via() != who.Via {
			continue
		}

		i := slices.IndexFunc(s.Accounts, func(id string) bool { return roles.IsAdminAccount(snap, id) })
		if i >= 0 {
			return s.Accounts[i], nil
		}
	}
	return "", errdefs.ErrPermissionDenied.WithMessage(who.Name + " is no longer signed in as an admin")
}

// End ends the unused one-time join tokens and the open invitations of the accounts that lose the admin role in tx.
func End(tx *store.Tx, who roles.Person, events []store.Event, now time.Time) {
	var holders []holder
	isWritten := map[string]bool{}
	for _, e := range events {
		before, isChange := e.Old.(*cluster.Account)
		if !isChange {
			continue
		}

		isWritten[before.ID] = true
		after, _ := e.New.(*cluster.Account)
		if h := newHolder(tx.Snapshot, before, after); h.loses(roles.Administer, "") {
			h.names = append(h.names, listSignedOut(events, before.ID)...)
			holders = append(holders, h)
		}
	}
	if len(holders) == 0 {
		return
	}

	endJoinTokens(tx, who, holders, now)
	for stored := range store.List[*cluster.Account](tx.Snapshot) {
		isTheirs := slices.ContainsFunc(holders, func(h holder) bool { return h.hasOpenInvitation(stored, now) })
		// A transaction writes a record once. An invitation to a former admin's own account gives nothing more.
		if isTheirs && !isWritten[stored.ID] {
			a := cluster.ShallowCopy(stored)
			a.Invitation, a.InvitedUntil = "", time.Time{}
			tx.Write(store.PutSpec(a))
		}
	}
}

// listSignedOut returns the people whose sessions with roles from the account end in the events.
func listSignedOut(events []store.Event, account string) (names []string) {
	for _, e := range events {
		if s, ok := e.Old.(*cluster.Session); ok && e.New == nil && slices.Contains(s.Accounts, account) {
			names = append(names, s.Name)
		}
	}
	return names
}

func endJoinTokens(tx *store.Tx, who roles.Person, holders []holder, now time.Time) {
	stored, ok := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
	if !ok {
		return
	}

	var kept []cluster.OneTimeToken
	var entries []cluster.Audit
	for _, t := range stored.OneTimeTokens {
		if !slices.ContainsFunc(holders, func(h holder) bool { return h.hasOpenJoinToken(t, now) }) {
			kept = append(kept, t)
			continue
		}

		entries = append(entries, cluster.Audit{
			Action: "remove",
			Object: audit.JoinToken,
			Name:   t.ID(),
			Detail: "made by " + t.CreatedBy + ", who is no longer an admin",
		})
	}
	if len(entries) == 0 {
		return
	}

	a := cluster.ShallowCopy(stored)
	a.OneTimeTokens = kept
	tx.Write(store.PutSpec(a))
	audit.Write(tx, who, entries...)
}
