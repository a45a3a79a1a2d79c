package store

import (
	"encoding/binary"
	"iter"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
	"github.com/tidwall/btree"

	"shoal.dev/shoal/internal/cluster"
)

// tables holds all records and their indexes in copy-on-write trees, so old versions are cheap to keep. Published
// tables are immutable; a writer works on a fork. The store publishes its tables only when a snapshot is requested,
// so entries between two snapshots are applied in place.
type tables struct {
	trees []*tree // numbered by schema
	loads *btree.Map[string, *Load]
	// owned marks the trees that this writer has already copied. It is nil once the tables are published.
	owned []bool
	// copyMu serializes tree copies, which modify their source. All versions of a store's tables share it.
	copyMu *sync.Mutex
}

// tree maps keys to records. The key is the ID in a table's primary tree, and [index.key] in an index.
type tree = btree.Map[string, cluster.Object]

// treeDegree gives B-tree nodes of up to 31 records. Changing a record copies one node per level, up to four, in each
// tree that holds it. With 100,000 tasks, degrees 8 and 32 measured slower.
const treeDegree = 16

// table describes the trees for one kind of record.
type table struct {
	kind        cluster.Kind
	primaryTree int // number of the tree keyed by ID
	indexes     []index
}

// index describes a secondary index. It omits the records for which value returns "".
type index struct {
	name  string
	tree  int
	value func(o cluster.Object) string
	// values takes the place of value in an index that may have a record under several values.
	values func(o cluster.Object) []string
}

// schema describes all tables.
var schema = newSchema()

type tableSet struct {
	tables    []table
	treeCount int
}

func newSchema() (s tableSet) {
	indexes := map[cluster.Kind][]index{
		cluster.KindTask: {
			{name: byService, value: func(o cluster.Object) string {
				if t := o.(*cluster.Task); !t.IsSide() {
					return t.ServiceID
				}

				return ""
			}},
			{name: bySide, value: func(o cluster.Object) string {
				if t := o.(*cluster.Task); t.IsSide() {
					return t.ServiceID
				}

				return ""
			}},
			{name: byNode, value: func(o cluster.Object) string { return o.(*cluster.Task).NodeID }},
			{name: byWaiting, value: waitingState},
			{name: byAttached, value: func(o cluster.Object) string {
				if t := o.(*cluster.Task); len(t.NetworksAttachments) > 0 && !t.Ended() {
					return byAttached
				}

				return ""
			}},
			{name: byDraining, value: func(o cluster.Object) string {
				if o.(*cluster.Task).Draining() {
					return byDraining
				}

				return ""
			}},
		},
		cluster.KindService: {
			{name: byName, value: func(o cluster.Object) string { return o.(*cluster.Service).Spec.Name }},
			{name: byWaiting, value: func(o cluster.Object) string {
				if s := o.(*cluster.Service); s.HookWait != nil || len(s.UnmetDependencies()) > 0 {
					return byWaiting
				}

				return ""
			}},
			{name: byNodeEvents, value: nodeEventsReason},
			{name: byHostPorts, value: hostPortsMark},
			{name: bySleep, value: sleepMark},
			{name: byStack, value: stackMark},
			{name: byRoute, values: listServiceRouteValues},
		},
		cluster.KindLocks: {{name: byRoute, values: listLockRouteValues}},
		cluster.KindNode:  {{name: byManager, value: managerMark}},
		cluster.KindClaim: {{name: byReleased, value: releasedMark}},
		cluster.KindVolume: {
			{name: byName, value: func(o cluster.Object) string { return o.(*cluster.Volume).Name }},
			{name: byNode, value: func(o cluster.Object) string { return o.(*cluster.Volume).Home }},
			{name: byMoving, value: movingMark},
		},
		cluster.KindNetwork: {
			{name: byName, value: func(o cluster.Object) string { return o.(*cluster.Network).Spec.Name }},
			{name: byIngress, value: func(o cluster.Object) string {
				if o.(*cluster.Network).Spec.Ingress {
					return byIngress
				}

				return ""
			}},
		},
		cluster.KindSecret: {{
			name:  byName,
			value: func(o cluster.Object) string { return o.(*cluster.Secret).Spec.Name },
		}},
		cluster.KindConfig: {
			{name: byName, value: func(o cluster.Object) string { return o.(*cluster.Config).Spec.Name }},
			{name: byStack, value: stackMark},
		},
	}

	for _, k := range cluster.Kinds() {
		t := table{kind: k, primaryTree: s.treeCount}
		s.treeCount++
		for _, i := range indexes[k] {
			i.tree = s.treeCount
			s.treeCount++
			t.indexes = append(t.indexes, i)
		}

		s.tables = append(s.tables, t)
	}

	return s
}

// The names of the indexes.
const (
	byName     = "name"
	byService  = "service"
	bySide     = "side"
	byNode     = "node"
	byWaiting  = "waiting"
	byAttached = "attached"
	byDraining = "draining"
	byIngress  = "ingress"
)

// waitingState returns the task's value in the byWaiting index.
func waitingState(o cluster.Object) string {
	t := o.(*cluster.Task)
	unassigned := t.Status.State == swarm.TaskStateNew || t.Status.State == swarm.TaskStatePending
	if unassigned && (t.NodeID == "" || t.Global || t.IsAttachment()) {
		return string(t.Status.State)
	}
	return ""
}

func (s *tableSet) tableFor(k cluster.Kind) *table {
	for i := range s.tables {
		if s.tables[i].kind == k {
			return &s.tables[i]
		}
	}

	panic("store: no table for records of kind " + string(k))
}

// treeFor returns the tree number of the named index, or of the primary tree for "".
func (t *table) treeFor(index string) int {
	if index == "" {
		return t.primaryTree
	}

	for _, i := range t.indexes {
		if i.name == index {
			return i.tree
		}
	}

	panic("store: records of kind " + string(t.kind) + " have no index " + index)
}

// newTables returns empty, writable tables.
func newTables() *tables {
	t := &tables{
		trees:  make([]*tree, schema.treeCount),
		owned:  make([]bool, schema.treeCount),
		loads:  &btree.Map[string, *Load]{},
		copyMu: &sync.Mutex{},
	}
	for i := range t.trees {
		t.trees[i] = btree.NewMap[string, cluster.Object](treeDegree)
		t.owned[i] = true
	}

	return t
}

// fork returns a writable copy of t.
func (t *tables) fork() *tables {
	t.copyMu.Lock()
	defer t.copyMu.Unlock()

	return &tables{
		trees:  append([]*tree(nil), t.trees...),
		owned:  make([]bool, len(t.trees)),
		loads:  t.loads.Copy(),
		copyMu: t.copyMu,
	}
}

// publish makes t immutable and returns it. For a store's current tables, the caller must hold Store.mu.
func (t *tables) publish() *tables {
	if t.owned != nil { // a redundant write would race with readers
		t.owned = nil
	}
	return t
}

// forWriting returns t if it is unpublished, and a fork otherwise.
func (t *tables) forWriting() *tables {
	if t.owned != nil {
		return t
	}
	return t.fork()
}

// writableTree returns tree i, copying it first if it is shared.
func (t *tables) writableTree(i int) *tree {
	if !t.owned[i] {
		t.copyMu.Lock()
		t.trees[i] = t.trees[i].Copy()
		t.copyMu.Unlock()
		t.owned[i] = true
	}
	return t.trees[i]
}

// get returns the record with the ID, or nil.
func (t *tables) get(k cluster.Kind, id string) cluster.Object {
	o, _ := t.trees[schema.tableFor(k).primaryTree].Get(id)
	return o
}

// put writes a record in place of old, which may be nil.
func (t *tables) put(old, o cluster.Object) {
	tb := schema.tableFor(o.Kind())
	id := o.Key()
	t.writableTree(tb.primaryTree).Set(id, o)
	for _, i := range tb.indexes {
		if i.values != nil {
			t.replaceValues(&i, old, o)
			continue
		}

		oldKey, newKey := "", i.key(o)
		if old != nil {
			oldKey = i.key(old)
		}

		if oldKey != "" && oldKey != newKey {
			t.writableTree(i.tree).Delete(oldKey)
		}

		if newKey != "" {
			t.writableTree(i.tree).Set(newKey, o)
		}
	}
}

// remove deletes a record and its index entries.
func (t *tables) remove(old cluster.Object) {
	tb := schema.tableFor(old.Kind())
	t.writableTree(tb.primaryTree).Delete(old.Key())
	for _, i := range tb.indexes {
		if i.values != nil {
			t.replaceValues(&i, old, nil)
		} else if oldKey := i.key(old); oldKey != "" {
			t.writableTree(i.tree).Delete(oldKey)
		}
	}
}

// replaceValues puts o in the place of old in an index with several values. Either may be nil.
func (t *tables) replaceValues(i *index, old, o cluster.Object) {
	if old != nil {
		for _, value := range i.values(old) {
			t.writableTree(i.tree).Delete(value + "\x00" + old.Key())
		}
	}
	if o != nil {
		for _, value := range i.values(o) {
			t.writableTree(i.tree).Set(value+"\x00"+o.Key(), o)
		}
	}
}

// key returns the record's key in the index's tree, or "" if the index omits it. Tasks sort by service and slot, the
// order in which planners write them: sequential inserts are several times faster than random ones.
func (i *index) key(o cluster.Object) string {
	v := i.value(o)
	if v == "" {
		return ""
	}

	if t, ok := o.(*cluster.Task); ok {
		service := t.ServiceID
		if i.name == byService {
			service = ""
		}

		var slot [4]byte
		binary.BigEndian.PutUint32(slot[:], uint32(t.Slot))
		return v + "\x00" + service + string(slot[:]) + t.ID
	}

	return v + "\x00" + o.Key()
}

// list returns the records whose key in the index begins with prefix, as of the start of the iteration.
func (t *tables) list(k cluster.Kind, index, prefix string) iter.Seq[cluster.Object] {
	n := schema.tableFor(k).treeFor(index)
	return func(yield func(cluster.Object) bool) {
		tr := t.trees[n]
		if t.owned != nil { // the caller may write while it iterates
			t.copyMu.Lock()
			tr = tr.Copy()
			t.copyMu.Unlock()
		}

		tr.Ascend(prefix, func(key string, o cluster.Object) bool { return strings.HasPrefix(key, prefix) && yield(o) })
	}
}

// listByIndex returns the records with this value in the index.
func (t *tables) listByIndex(k cluster.Kind, index, value string) iter.Seq[cluster.Object] {
	return t.list(k, index, value+"\x00")
}
