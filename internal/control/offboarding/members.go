package offboarding

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// Whoever has roles only through a group of an OIDC provider has no account to remove. Shoal sees only her sign-out,
// and by then her last session may have expired.

// IsMemberNamed reports whether name is that of a provider's person, with or without [cluster.MailPrefix].
func IsMemberNamed(person, name string) bool {
	return strings.EqualFold(person, name) || strings.EqualFold(cluster.MailPrefix+person, name)
}

// IsFormerMember reports whether the records still name a provider's person. The snapshot must not be a transaction's.
func IsFormerMember(snap *store.Snapshot, name string) bool {
	for a := range snap.AuditNewestFirst() {
		if a.Via == "OIDC" && IsMemberNamed(a.Who, name) {
			return true
		}
	}
	return findActingMember(snap, name) != ""
}

// findActingMember returns the person's name as recorded, if a credential or a Git deployment that she has made as a
// group's member is left. Otherwise it returns "".
func findActingMember(snap *store.Snapshot, name string) (recorded string) {
	note := func(person string, accounts ...string) {
		if IsMemberNamed(person, name) && slices.ContainsFunc(accounts, isGroup) {
			recorded = person
		}
	}

	for a := range store.List[*cluster.Account](snap) {
		note(a.CreatedBy, a.CreatorAccount)
	}
	for authority := range store.List[*cluster.Authority](snap) {
		for _, t := range authority.OneTimeTokens {
			note(t.CreatedBy, t.CreatorAccount)
		}
	}
	for f := range store.List[*cluster.Follow](snap) {
		note(f.Owner.Name, f.Owner.Accounts...)
	}
	return recorded
}

func isGroup(account string) bool { return strings.HasPrefix(account, cluster.GroupPrefix) }

// addSignedOut gives the holder the roles of the named person's sessions that have ended between the snapshots. It
// reports whether there are any.
func (h *holder) addSignedOut(before, after *store.Snapshot, name string) (found bool) {
	for s := range store.List[*cluster.Session](before) {
		if _, goesOn := store.Get[*cluster.Session](after, s.ID); s.OIDC && !goesOn && IsMemberNamed(s.Name, name) {
			h.before.Grants = slices.Concat(h.before.Grants, roles.PersonOf(before, s).Grants)
			h.names, found = append(h.names, s.Name), true
		}
	}
	return found
}

// assumeAllGroups gives the holder the roles of every group, since only a session records a person's groups.
func (h *holder) assumeAllGroups(snap *store.Snapshot, name string) {
	h.names = append(h.names, name, strings.TrimPrefix(cluster.LowerASCII(name), cluster.MailPrefix))
	if recorded := findActingMember(snap, name); recorded != "" {
		h.names = append(h.names, recorded)
	}

	for a := range store.List[*cluster.Account](snap) {
		if isGroup(a.ID) {
			h.before.Grants = slices.Concat(h.before.Grants, a.Grants)
			h.assumedGroups = append(h.assumedGroups, a.ID)
		}
	}
}
