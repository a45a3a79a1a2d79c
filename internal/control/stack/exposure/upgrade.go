package exposure

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/reach"
)

// ConvertEarlierRecords returns what version 0.7.0 has remembered as locks: the checks of removed services, the paths
// that the edge keeps closed, and the answers about databases' ports. It returns nil once the upgrade has stored them.
func ConvertEarlierRecords(snap *store.Snapshot) (records []*cluster.Locks) {
	if sw := snap.Swarm(); sw == nil || (sw.UpgradeIsFinished() && sw.NextMigration == 0) {
		return nil
	}

	byID := map[string]*cluster.Locks{}
	add := func(id string, lock cluster.Lock) {
		if byID[id] == nil {
			byID[id] = &cluster.Locks{ID: id}
			records = append(records, byID[id])
		}
		if !slices.ContainsFunc(byID[id].Items, func(l cluster.Lock) bool { return keyOf(id, l) == keyOf(id, lock) }) {
			byID[id].Items = append(byID[id].Items, lock)
		}
	}

	now := newView(snap, wholeScope(snap))
	for _, record := range now.index.ConvertRemovedGuards(snap) {
		for _, lock := range record.Items {
			add(record.ID, lock)
		}
	}

	for stack := range store.List[*cluster.Stack](snap) {
		for _, lock := range slices.Concat(convertRemovedServices(snap, stack), convertAnswers(stack)) {
			// What is served now goes on.
			for _, w := range now.listBypasses(lock, nil) {
				if !hasException(lock, w) {
					lock.Exceptions = append(lock.Exceptions, w.LockException)
				}
			}
			add(stack.ID, lock)
		}
	}
	return records
}

// convertRemovedServices returns the locks of a stack as it was before `compose down` or `service rm`.
func convertRemovedServices(snap *store.Snapshot, stack *cluster.Stack) (locks []cluster.Lock) {
	var specs []swarm.ServiceSpec
	for _, f := range stack.Former {
		if _, isBack := snap.ServiceByName(f.Name); f.IsExpected && !isBack {
			specs = append(specs, f.Spec(stack.ID))
		}
	}
	if len(specs) == 0 {
		return nil
	}
	for _, s := range snap.StackServices(stack.ID) {
		specs = append(specs, s.Spec)
	}

	then := newViewOfSpecs(snap, specs...)
	then.records, then.hasEdge = snap, snap.Edge() != nil
	for _, lock := range then.collectLocks(nil, then.listLiveLocks()).locks {
		locks = append(locks, lock.Lock)
	}
	return locks
}

func convertAnswers(stack *cluster.Stack) (locks []cluster.Lock) {
	for _, answer := range stack.LoopbackPorts {
		locks = append(locks, cluster.Lock{
			Class:    cluster.LockAddress,
			Ports:    reach.PortRange{First: answer.Published, Last: answer.Published, Protocol: "tcp"},
			Target:   answer.Target,
			Owner:    answer.Service,
			Services: []string{answer.Service},
			Value:    "127.0.0.1",
		})
	}
	return locks
}
