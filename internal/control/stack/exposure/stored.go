package exposure

import (
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// maxRecordSize bounds the bytes of one stack's stored locks. Beyond it, the oldest go.
	maxRecordSize = 512 << 10
	// maxRemovedHolders is how many removed stacks keep their locks. A pipeline may use a new name at each run.
	maxRemovedHolders = 1000
)

// knownLock is a lock that is live, stored or both.
type knownLock struct {
	lockWithHolder
	isLive bool
	// blocked lists the bypasses at which the edge responds with 503.
	blocked []cluster.LockException

	mustStore, isDeleted bool
}

func (l *knownLock) except(w bypass) {
	if !hasException(l.Lock, w) {
		l.Exceptions = append(slices.Clip(l.Exceptions), w.LockException)
	}
	l.mustStore = true
}

// lockSet holds locks in the order in which they were found.
type lockSet struct {
	locks []*knownLock
	byKey map[lockKey]*knownLock
}

// findStoredLocks returns the locks of one record. Until an upgrade is finished, they are those of version 0.7.0.
func findStoredLocks(snap *store.Snapshot, holder string) []cluster.Lock {
	locks := findRecord(snap, holder).Items
	for _, record := range ConvertEarlierRecords(snap) {
		if record.ID == holder {
			locks = slices.Concat(locks, record.Items)
		}
	}
	return locks
}

// listStoredLocks returns the stored locks that a change of the holder's services within a scope can open.
func listStoredLocks(snap *store.Snapshot, s scope, holder string) (locks []lockWithHolder) {
	records := append(ConvertEarlierRecords(snap), findRecord(snap, holder))
	switch {
	case s.hasAllHosts:
		records = slices.AppendSeq(records, store.List[*cluster.Locks](snap))
	case len(s.hosts) > 0:
		records = slices.AppendSeq(records, snap.LocksOnHosts(s.hosts))
	}
	if len(s.ports) > 0 {
		records = slices.AppendSeq(records, snap.LocksOnPorts())
	}

	isInScope := func(lock lockWithHolder) bool {
		if lock.Rule != "" {
			return s.hasHost(lock.Host) || (isPattern(lock.Host) && len(s.hosts) > 0)
		}
		if s.isWhole || (lock.Ports.First != 0 && slices.ContainsFunc(s.ports, lock.Ports.Overlaps)) {
			return true
		}
		return lock.holder == holder && (slices.Contains(s.services, lock.Owner) || !exists(snap, lock.Owner))
	}

	seen := map[*cluster.Locks]bool{}
	for _, record := range records {
		for _, lock := range record.Items {
			if entry := (lockWithHolder{lock, record.ID}); !seen[record] && isInScope(entry) {
				locks = append(locks, entry)
			}
		}
		seen[record] = true
	}
	return locks
}

func exists(snap *store.Snapshot, service string) bool {
	_, isStored := snap.ServiceByName(service)
	return isStored
}

// collectLocks returns the stored and the live locks of a view, each with its present exceptions.
func (v *view) collectLocks(stored, live []lockWithHolder) *lockSet {
	set := &lockSet{byKey: map[lockKey]*knownLock{}}
	for i, lock := range slices.Concat(stored, live) {
		known := set.byKey[lock.key()]
		if known == nil {
			known = &knownLock{lockWithHolder: lock, mustStore: i < len(stored)}
			set.locks, set.byKey[lock.key()] = append(set.locks, known), known
		}
		if i >= len(stored) {
			lock.Exceptions = known.Exceptions
			known.lockWithHolder, known.isLive = lock, true
		}
	}

	for _, lock := range set.locks {
		v.updateExceptions(lock, live)
	}
	return set
}

// updateExceptions makes an exception of each bypass that is being served, so that a deploy of the running specs is
// never refused. An exception ends when its service is there and no longer needs it.
func (v *view) updateExceptions(lock *knownLock, live []lockWithHolder) {
	bypasses, isStored := v.listBypasses(lock.Lock, live), lock.mustStore
	lock.Exceptions = slices.DeleteFunc(slices.Clone(lock.Exceptions), func(e cluster.LockException) bool {
		// The lock's own service can end an exception too, as when its route gets HTTP besides HTTPS.
		isOwnersChange := lock.isLive && lock.Rule != "" && !e.IsBeside && slices.Contains(v.services, lock.Owner)
		isInView := v.find(e.Service) != nil && (lock.Rule == "" || v.hasEdge) &&
			(slices.Contains(v.services, e.Service) || isOwnersChange)
		needsIt := func(w bypass) bool { return w.isWithin(e) && w.IsPartial == e.IsPartial }
		return isInView && !slices.ContainsFunc(bypasses, needsIt)
	})

	for _, w := range bypasses {
		switch i := slices.IndexFunc(lock.Exceptions, w.isWithin); {
		case i >= 0: // after a rename, it would wait for the old name and never end
			lock.Exceptions[i].Service = w.Service
		case isStored && w.canBeBlocked():
			lock.blocked = append(lock.blocked, w.LockException)
		default:
			lock.Exceptions = append(lock.Exceptions, w.LockException)
		}
	}
}

// editedRecords holds changed copies of records.
type editedRecords struct {
	snap *store.Snapshot
	byID map[string]*cluster.Locks
}

func (r editedRecords) edit(id string) *cluster.Locks {
	if r.byID[id] == nil {
		r.byID[id] = findRecord(r.snap, id).Clone().(*cluster.Locks)
	}
	return r.byID[id]
}

// editRecords puts the locks into their records. used lists the addresses that the holder no longer has unlocked.
func (set *lockSet) editRecords(snap *store.Snapshot, holder string, used []string) editedRecords {
	records := editedRecords{snap, map[string]*cluster.Locks{}}
	for _, lock := range set.locks {
		if !lock.mustStore && !lock.isDeleted {
			continue
		}
		if len(lock.Exceptions) == 0 { // as it is after a round trip through the store
			lock.Exceptions = nil
		}

		record := records.edit(lock.holder)
		i := slices.IndexFunc(record.Items, func(old cluster.Lock) bool { return keyOf(record.ID, old) == lock.key() })
		switch {
		case lock.isDeleted && i >= 0:
			record.Items = slices.Delete(record.Items, i, i+1)
		case lock.isDeleted:
		case i >= 0:
			record.Items[i] = lock.Lock
		default:
			record.Items = append(record.Items, lock.Lock)
		}
	}

	for _, id := range []string{holder, cluster.AnyLockHolder} {
		isUsed := func(u cluster.PendingUnlock) bool { return slices.Contains(used, u.Address) }
		if slices.ContainsFunc(findRecord(snap, id).Unlocked, isUsed) {
			records.edit(id).Unlocked = slices.DeleteFunc(records.edit(id).Unlocked, isUsed)
		}
	}
	return records
}

func (r editedRecords) listWrites() (writes []store.Change) {
	for _, id := range slices.Sorted(maps.Keys(r.byID)) {
		writes = append(writes, putRecord(r.snap, r.byID[id])...)
	}
	return append(writes, forgetOldestRemoved(r.snap, r.byID)...)
}

// putRecord returns the change that stores a record, or deletes an empty one. It returns none if nothing changes.
func putRecord(snap *store.Snapshot, record *cluster.Locks) []store.Change {
	for size := measure(record.Items); size > maxRecordSize; record.Items = record.Items[1:] {
		size -= measure(record.Items[0])
	}

	isEmpty := len(record.Items)+len(record.Unlocked) == 0
	switch old, isStored := store.Get[*cluster.Locks](snap, record.ID); {
	case isEmpty && isStored:
		return []store.Change{store.Delete(old)}
	case isEmpty, isStored && reflect.DeepEqual(old, record):
		return nil
	case isStored:
		return []store.Change{store.PutSpec(record)}
	}
	return []store.Change{store.Create(record)}
}

func measure(v any) int {
	encoded, _ := store.Marshal(v) // it is plain data
	return len(encoded)
}

// forgetOldestRemoved deletes the oldest records beyond maxRemovedHolders of those whose services are all gone. It
// spares the edited records. Since it reads all records, it runs only for every hundredth new one.
func forgetOldestRemoved(snap *store.Snapshot, edited map[string]*cluster.Locks) (writes []store.Change) {
	count := snap.Count(cluster.KindLocks)
	isNew := func(record *cluster.Locks) bool { return record.Version.Index == 0 }
	if count < maxRemovedHolders || count%100 != 0 || !slices.ContainsFunc(slices.Collect(maps.Values(edited)), isNew) {
		return nil
	}

	var removed []*cluster.Locks
	for record := range store.List[*cluster.Locks](snap) {
		if edited[record.ID] == nil && record.ID != cluster.AnyLockHolder && listServicesOf(snap, record.ID) == nil {
			removed = append(removed, record)
		}
	}

	slices.SortStableFunc(removed, func(a, b *cluster.Locks) int { return a.UpdatedAt.Compare(b.UpdatedAt) })
	for _, record := range removed[:max(0, len(removed)-maxRemovedHolders)] {
		writes = append(writes, store.Delete(record))
	}
	return writes
}

// StoreBeforeUndo returns the writes that store the locks of a stack's routes at the addresses that its automatic
// rollback brings back. The locks of addresses that only the failed revision had end with it.
func StoreBeforeUndo(snap *store.Snapshot, stack string, back []swarm.ServiceSpec) []store.Change {
	var names, returning []string
	for _, s := range snap.StackServices(stack) {
		names = append(names, s.Spec.Name)
	}
	for _, r := range ListRoutes(back...) {
		returning = append(returning, r.Address)
	}

	j := newJudgement(Change{Before: snap, After: snap, Holder: stack}, findScope(names, snap))
	for _, lock := range j.had.locks {
		isNamed := func(address string) bool { return slices.Contains(returning, address) }

		// One that is stored stays as it is, since the routes that return need their earlier exceptions.
		lock.mustStore = !lock.mustStore && lock.Rule != "" &&
			slices.ContainsFunc(j.before.listAddresses(lock.Lock), isNamed)
	}
	return j.had.editRecords(snap, stack, nil).listWrites()
}

// ListBlocked returns the addresses at which a stack's stored locks would block the routes of these specs.
func ListBlocked(snap *store.Snapshot, stack string, specs []swarm.ServiceSpec) (addresses []string) {
	v := newViewOfSpecs(snap, specs...)
	for _, lock := range findStoredLocks(snap, stack) {
		if lock.Rule == "" || snap.Edge() == nil {
			continue
		}
		for _, w := range v.index.ListBlockedBypasses(lock) {
			addresses = append(addresses, w.Address())
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(addresses)))
}

// DescribeLocked returns the live spec of a service. For a removed one, it returns a spec with only its egress list.
func DescribeLocked(snap *store.Snapshot, spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	if s, isStored := snap.ServiceByName(spec.Name); isStored {
		return &s.Spec
	}

	removed := &swarm.ServiceSpec{}
	for _, lock := range findStoredLocks(snap, cluster.LockHolderOf(spec)) {
		if lock.Class == cluster.LockEgress && lock.Owner == spec.Name {
			removed.Labels = map[string]string{cluster.LabelEgress: lock.Value}
		}
	}
	return removed
}
