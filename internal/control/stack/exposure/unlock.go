package exposure

import (
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxUnlocked bounds the addresses that one stack has unlocked in advance.
const maxUnlocked = 100

// ListUnlocked returns what people have unlocked in advance for a stack or a service.
func ListUnlocked(snap *store.Snapshot, holder string) (unlocked []cluster.Unlock) {
	for _, id := range []string{holder, cluster.AnyLockHolder} {
		for _, u := range listPending(snap, findRecord(snap, id)) {
			unlocked = append(unlocked, u.Unlock)
		}
	}
	return unlocked
}

// listPending returns the unlocks of a record, without those whose author may have lost the role for them.
func listPending(snap *store.Snapshot, record *cluster.Locks) []cluster.PendingUnlock {
	return slices.DeleteFunc(slices.Clone(record.Unlocked), func(u cluster.PendingUnlock) bool {
		return !maps.Equal(u.Accounts, readVersions(snap, slices.Collect(maps.Keys(u.Accounts))))
	})
}

// readVersions returns the versions of those of the named accounts that exist.
func readVersions(snap *store.Snapshot, accounts []string) map[string]uint64 {
	versions := map[string]uint64{}
	for _, name := range accounts {
		if a, exists := store.Get[*cluster.Account](snap, name); exists {
			versions[name] = a.Version.Index
		}
	}
	return versions
}

// Unlock returns the writes that open the addresses whose checks are gone, and let the holder's next change open the
// others. accounts names those that give the caller a role.
func Unlock(
	snap *store.Snapshot,
	holder string,
	unlocked []cluster.Unlock,
	accounts ...string,
) (_ []store.Change, out shoalapi.Unlocked, _ error) {
	for _, lock := range ListLocks(snap) {
		isByOperator := slices.Contains(unlocked, cluster.Unlock{Address: lock.Address})
		needsAdmin := lock.Class == string(cluster.LockAddress) || (lock.Class != "" && lock.Stack != holder)
		if isByOperator && needsAdmin {
			return nil, out, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"unlocking %s needs an admin: it has a bind address, or another stack has locked it", lock.Address))
		}
	}

	j := newJudgement(Change{
		Before:   snap,
		After:    snap,
		Holder:   holder,
		Unlocked: unlocked,
	}, wholeScope(snap))
	j.judgeLocks()

	records := j.had.editRecords(snap, holder, j.Used)
	own := records.edit(holder)
	own.Unlocked = listPending(snap, own)
	for _, u := range unlocked {
		if slices.Contains(j.Used, u.Address) {
			out.Opened = append(out.Opened, u.Address)
			continue
		}

		out.Waiting = append(out.Waiting, u.Address)
		own.Unlocked = slices.DeleteFunc(own.Unlocked, func(old cluster.PendingUnlock) bool { return old.Unlock == u })
		own.Unlocked = append(own.Unlocked, cluster.PendingUnlock{Unlock: u, Accounts: readVersions(snap, accounts)})
	}

	if len(own.Unlocked) > maxUnlocked {
		return nil, out, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"at most %d addresses can be unlocked in advance: take some back with 'shoal unlock --undo'", maxUnlocked))
	}
	return records.listWrites(), out, nil
}

// UndoUnlock returns the writes that take back addresses which no change has opened yet.
func UndoUnlock(snap *store.Snapshot, holder string, unlocked []cluster.Unlock) ([]store.Change, error) {
	records := new(lockSet).editRecords(snap, holder, nil)
	own := records.edit(holder)
	for _, u := range unlocked {
		isIt := func(other cluster.PendingUnlock) bool { return other.Address == u.Address }
		if !slices.ContainsFunc(own.Unlocked, isIt) {
			return nil, errdefs.ErrNotFound.WithMessage(u.Address + " does not wait to be opened: see 'shoal ports'")
		}
		own.Unlocked = slices.DeleteFunc(own.Unlocked, isIt)
	}
	return records.listWrites(), nil
}
