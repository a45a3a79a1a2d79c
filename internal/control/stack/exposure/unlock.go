package exposure

import (
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxUnlocked bounds the addresses that one stack has unlocked in advance.
const maxUnlocked = 100

// ListUnlocked returns what people have unlocked in advance for a stack or a service.
func ListUnlocked(snap *store.Snapshot, holder string) []cluster.Unlock {
	return slices.Concat(findRecord(snap, holder).Unlocked, findRecord(snap, cluster.AnyLockHolder).Unlocked)
}

// Unlock returns the writes that open the addresses whose checks are gone, and let the holder's next change open the
// others.
func Unlock(
	snap *store.Snapshot,
	holder string,
	unlocked []cluster.Unlock,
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
	for _, u := range unlocked {
		if slices.Contains(j.Used, u.Address) {
			out.Opened = append(out.Opened, u.Address)
			continue
		}

		out.Waiting = append(out.Waiting, u.Address)
		if !slices.Contains(own.Unlocked, u) {
			own.Unlocked = append(own.Unlocked, u)
		}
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
		isIt := func(other cluster.Unlock) bool { return other.Address == u.Address }
		if !slices.ContainsFunc(own.Unlocked, isIt) {
			return nil, errdefs.ErrNotFound.WithMessage(u.Address + " does not wait to be opened: see 'shoal ports'")
		}
		own.Unlocked = slices.DeleteFunc(own.Unlocked, isIt)
	}
	return records.listWrites(), nil
}
