package offboarding

import (
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/roles"
)

// Describe compares the records before and after the removal, new roles or sign-out of the account or person with the
// name. The result is empty if nobody has lost a role that gave them anything to keep.
func Describe(before, after *store.Snapshot, name string, now time.Time) shoalapi.Revocation {
	h, ok := findHolder(before, after, name)
	if !ok {
		return shoalapi.Revocation{}
	}

	var ended, left steps
	left.add("They have no session that names their groups, so this list is for all of these", "", h.assumedGroups)
	if h.loses(roles.Administer, "") {
		wasOpen, isOpen := h.listOpen(before, now), h.listOpen(after, now)
		ended.add("One-time join tokens that they made", "", without(wasOpen.joinTokens, isOpen.joinTokens))
		ended.add("Invitations that they made, of these users", "shoal console user reset USER",
			without(wasOpen.invitations, isOpen.invitations))

		left.add("Revoke the one-time join tokens that they made", "shoal swarm join-token --revoke ID",
			isOpen.joinTokens)
		left.add("Replace the invitations that they made", "shoal console user reset USER", isOpen.invitations)
		left = slices.Concat(left, h.listAccounts(after, now), h.listSwarmKeys(after))
	}

	ended.add("Git deployments that they set up", "shoal stack follow --git URL STACK", listStopped(before, after, now))
	left.add("Take over their Git deployments, which go on, or end them with 'shoal stack unfollow STACK'",
		"shoal stack follow --git URL STACK", h.listRunning(after, now))
	left.add("Replace the tasks in which they ran commands, which may go on", "shoal service update --force SERVICE",
		h.listEnteredTasks(after))
	left = append(left, disaster.ListOutsideCredentials(after, h.couldRead)...)
	return shoalapi.Revocation{Ended: ended, Left: left}
}

// Unknown stands for [Describe] if an earlier leader has made the change, so that the former roles are gone.
func Unknown() shoalapi.Revocation {
	return shoalapi.Revocation{Left: steps{{
		Action:  `The leader has changed, so this list is lost: follow "When somebody leaves"`,
		Command: "shoal docs security",
	}}}
}

// findHolder returns who has lost roles between the snapshots.
func findHolder(before, after *store.Snapshot, name string) (holder, bool) {
	id, _ := cluster.ParseAccountName(name) // a person's name need not be an account's
	was, existed := store.Get[*cluster.Account](before, id)
	is, exists := store.Get[*cluster.Account](after, id)
	isWritten := exists && (!existed || is.Version != was.Version)

	h := holder{before: roles.Person{Records: func() *store.Snapshot { return before }}}
	if existed && (!exists || isWritten) {
		h = newHolder(before, was, is)
	}

	// The removal of an address's grant signs its person out too, who may have had more roles from her groups.
	isAddress := strings.HasPrefix(id, cluster.MailPrefix)
	switch {
	case isWritten, isGroup(id), h.addSignedOut(before, after, name):
	case !existed, isAddress && findActingMember(before, name) != "":
		h.assumeAllGroups(before, name)
	}
	return h, h.account != "" || len(h.names) > 0
}

// steps is a list of [shoalapi.Revocation].
type steps []shoalapi.ManualStep

// add appends a step, unless it applies to nothing.
func (s *steps) add(action, command string, names []string) {
	if len(names) > 0 {
		*s = append(*s, shoalapi.ManualStep{Action: action, Names: names, Command: command})
	}
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// openKeys names the keys of a holder that still work once.
type openKeys struct{ joinTokens, invitations []string }

func (h holder) listOpen(snap *store.Snapshot, now time.Time) (open openKeys) {
	for authority := range store.List[*cluster.Authority](snap) {
		for _, t := range authority.OneTimeTokens {
			if h.hasOpenJoinToken(t, now) {
				open.joinTokens = append(open.joinTokens, t.ID())
			}
		}
	}
	for a := range store.List[*cluster.Account](snap) {
		if a.ID != h.account && h.hasOpenInvitation(a, now) {
			open.invitations = append(open.invitations, a.ID)
		}
	}
	return open
}

// listAccounts returns the accounts that the holder has made, and so may be able to use.
func (h holder) listAccounts(snap *store.Snapshot, now time.Time) (left steps) {
	var tokens, orphans, users, grants []string
	for a := range store.List[*cluster.Account](snap) {
		switch isTheirs := h.hasMade(a.CreatedBy, a.CreatorAccount); {
		case a.ID == h.account:
		case !isTheirs && a.IsToken() && now.Before(a.ExpiresAt) && isEndedToken(snap, a.CreatedBy, now):
			orphans = append(orphans, a.TokenStatus(now).Name)
		case !isTheirs:
		case a.IsToken() && now.Before(a.ExpiresAt):
			tokens = append(tokens, a.TokenStatus(now).Name)
		case a.IsUser() && a.PasswordHash != "":
			users = append(users, a.ID)
		case !a.IsToken() && !a.IsUser():
			grants = append(grants, a.ID)
		}
	}

	left.add("Replace the tokens that they made", "shoal token rm NAME", tokens)
	left.add("Check these tokens, which were made with tokens that have ended", "shoal token rm NAME", orphans)
	left.add("Check that these users, whom they invited, are who you think", "shoal console user rm USER", users)
	left.add("Check the grants that they made", "shoal console user rm NAME", grants)
	return left
}

// isEndedToken reports whether name is that of a token that has expired or was removed. No later removal would list
// what was made with it.
func isEndedToken(snap *store.Snapshot, name string, now time.Time) bool {
	a, exists := store.Get[*cluster.Account](snap, name)
	return strings.HasPrefix(name, cluster.TokenPrefix) && (!exists || !now.Before(a.ExpiresAt))
}

// listSwarmKeys returns the keys that the swarm has generated, all of which an admin can read.
func (h holder) listSwarmKeys(snap *store.Snapshot) steps {
	left := steps{{
		Action:  "Replace the shared join tokens, " + h.describeRead(snap, audit.JoinToken),
		Command: "shoal swarm join-token --rotate manager\nshoal swarm join-token --rotate worker",
	}}
	if k, ok := store.Get[*cluster.UnlockKey](snap, cluster.SingletonID); ok && len(k.Bytes) > 0 {
		read := h.describeRead(snap, cluster.KindUnlockKey)
		left = append(left, shoalapi.ManualStep{
			Action:  "Replace the unlock key, " + read + ", and store the new one",
			Command: "shoal swarm unlock-key --rotate",
		})
	}

	// Only a new repository replaces a password, and an admin is root on the managers, where no read is recorded.
	all := "If you distrust them, replace all keys: an admin can copy the CA's key"
	if snap.Count(cluster.KindBackupPlace) > 0 {
		all += " and the backups' passwords"
	}
	return append(left, shoalapi.ManualStep{Action: all, Command: "shoal swarm rotate-keys"})
}

// describeRead returns a relative clause on the holder's last read of a key that is in the audit log.
func (h holder) describeRead(snap *store.Snapshot, key cluster.Kind) string {
	for a := range snap.AuditNewestFirst() {
		if a.Action == audit.ActionRead && a.Object == key && h.isNamed(a.Who) {
			return "which they read on " + a.CreatedAt.UTC().Format(time.DateOnly)
		}
	}
	return "which they could read"
}

// listStopped returns the stacks whose Git deployments have stopped between the snapshots.
func listStopped(before, after *store.Snapshot, now time.Time) (stacks []string) {
	for f := range store.List[*cluster.Follow](after) {
		if f.PreviewOf == "" && after.FollowObstacle(f, now) != "" && before.FollowObstacle(f, now) == "" {
			stacks = append(stacks, f.ID)
		}
	}
	return stacks
}

// listRunning returns the stacks whose Git deployments outlast the holder's role, as those of a group's member do. The
// repository may be the holder's own.
func (h holder) listRunning(snap *store.Snapshot, now time.Time) (stacks []string) {
	for f := range store.List[*cluster.Follow](snap) {
		isTheirs := f.PreviewOf == "" && h.isNamed(f.Owner.Name)
		if isTheirs && h.loses(roles.Deploy, f.ID) && snap.FollowObstacle(f, now) == "" {
			stacks = append(stacks, f.ID)
		}
	}
	return stacks
}

// listEnteredTasks returns the running tasks in which the holder has opened a shell or a debug container. As in
// Docker, such a command outlives its client, and may have started others. A one-off command ends with its client.
func (h holder) listEnteredTasks(snap *store.Snapshot) (names []string) {
	enteredAt := map[string]time.Time{} // the last time, by the task's name, which its successors have too
	for a := range snap.AuditNewestFirst() {
		isEntry := a.Action == audit.ActionShell || a.Action == audit.ActionDebug
		if isEntry && enteredAt[a.Name].IsZero() && h.isNamed(a.Who) && h.loses(roles.Deploy, a.Stack) {
			enteredAt[a.Name] = a.CreatedAt
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		if at, ok := enteredAt[t.Name()]; ok && !t.CreatedAt.After(at) && !t.Ended() && !t.IsSide() {
			names = append(names, t.Name())
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// couldRead reports whether the holder could read the confidential part of a record, and no longer can. An operator
// reads a secret by running a container that prints it.
func (h holder) couldRead(record cluster.Object) bool {
	return mayRead(h.before, record) && !mayRead(h.after, record)
}

func mayRead(p roles.Person, record cluster.Object) bool {
	_, stack := cluster.SubjectOf(record)
	switch record := record.(type) {
	case *cluster.Secret:
		deploys := func(g cluster.Grant) bool { return g.Role() == cluster.RoleOperator }
		isShared := roles.IsShared(record.Spec.Labels)
		return p.May(roles.Deploy, stack) || (isShared && slices.ContainsFunc(p.Grants, deploys))
	case *cluster.Variables:
		return p.May(roles.Deploy, stack) || (record.ForPreviews && p.CheckPreviewer(stack) == nil)
	case *cluster.Follow:
		return p.May(roles.Deploy, stack) && len(record.Spec.Secrets()) > 0
	}
	return p.May(roles.Administer, "")
}
