package audit

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	// JoinToken is the object of the entries about join tokens, which have no record of their own.
	JoinToken cluster.Kind = "join-token"
	// ActionRead is the action of the entries about reads of a key.
	ActionRead = "read"
	// ActionShell and ActionDebug are those of the entries about a command in a task, and a container beside one.
	ActionShell = "shell"
	ActionDebug = "debug"

	// readInterval is how long one entry stands for a person's reads of a key. Docker's client and monitoring tools
	// get the join tokens whenever they inspect the swarm.
	readInterval = 24 * time.Hour
	// maxWrongCodes limits the entries for one user within wrongCodeInterval.
	maxWrongCodes     = 10
	wrongCodeInterval = time.Hour
)

// Limited is an entry about an event that changes no record, and can repeat without end.
type Limited struct {
	Entry cluster.Audit
	// Most is how many entries with the same person, action, object and name the log takes from Since on.
	Since time.Time
	Most  int
}

// WrongCode returns the entry for a wrong second factor after a right password or invitation.
func WrongCode(user, client string, now time.Time) Limited {
	entry := cluster.Audit{
		Who:    user,
		Via:    "password",
		Action: "refuse",
		Object: cluster.KindSession,
		Name:   user,
		Detail: "wrong second factor from " + client,
		Share:  "wrong codes of " + user, // a thief of the password must not push out the user's entries
	}
	return Limited{Entry: entry, Since: now.Add(-wrongCodeInterval), Most: maxWrongCodes}
}

// KeyRead returns the entry for a read of a key, and false if there is no such key. object is [JoinToken] for the
// shared join tokens, KindUnlockKey, KindBackupPlace for the password of the named repository, or KindSwarm for a
// backup of the cluster state.
func KeyRead(snap *store.Snapshot, who roles.Person, object cluster.Kind, name string, now time.Time) (Limited, bool) {
	entry := cluster.Audit{
		Who:    who.Name,
		Via:    who.Via,
		Action: ActionRead,
		Object: object,
	}
	var record cluster.Object
	var exists bool
	switch object {
	case JoinToken:
		record, exists = snap.Swarm(), snap.Swarm() != nil
		entry.Detail = "the shared tokens, by inspecting the swarm"
	case cluster.KindSwarm:
		record, exists = snap.Swarm(), snap.Swarm() != nil
		entry.Detail = "a backup, with all keys and secrets"
	case cluster.KindUnlockKey:
		k, ok := store.Get[*cluster.UnlockKey](snap, cluster.SingletonID)
		record, exists = k, ok && len(k.Bytes) > 0
	case cluster.KindBackupPlace:
		record, exists = store.Get[*cluster.BackupPlace](snap, name)
		entry.Name, entry.Detail = name, "its password"
	}
	if !exists {
		return Limited{}, false
	}

	// The read of a replaced key is another read.
	since := now.Add(-readInterval)
	if changed := record.GetMeta().UpdatedAt; changed.After(since) {
		since = changed
	}
	return Limited{Entry: entry, Since: since, Most: 1}, true
}

// Room returns how many more such entries the log takes. The snapshot must not be a transaction's.
func (l Limited) Room(snap *store.Snapshot) int {
	room, e := l.Most, l.Entry
	for a := range snap.AuditNewestFirst() {
		if room == 0 || a.CreatedAt.Before(l.Since) {
			break
		}
		if a.Action == e.Action && a.Object == e.Object && a.Via == e.Via && a.Who == shorten(e.Who) &&
			a.Name == shorten(e.Name) {
			room--
		}
	}
	return room
}

// Write adds the entry to tx if there is room, which is the result of [Limited.Room].
func (l Limited) Write(tx *store.Tx, room int) {
	entry := l.Entry
	if room == 1 && l.Most > 1 {
		entry.Detail += "; more may follow without an entry"
	}
	if room > 0 {
		Write(tx, roles.Person{Name: entry.Who, Via: entry.Via}, entry)
	}
}
