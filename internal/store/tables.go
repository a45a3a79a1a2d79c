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

// tables are all records with their indexes: copy-on-write trees, so that a version of them costs nothing to keep. Tables
// that were published are never written to again: a writer works on a fork. The store's own are published when somebody
// asks for them, so that entries between two snapshots are written in place.
type tables struct {
	trees []*tree // as in schema
	loads *btree.Map[string, *Load]
	// owned says which of the trees this writer has copied already; nil: nobody may write.
	owned []bool
	// copyMu serialises copies, which mark what they copy; it is one lock for all versions of a store's tables.
	copyMu *sync.Mutex
}

// tree has records by their ID or, of an index, by what the index says of them and their ID.
type tree = btree.Map[string, cluster.Object]

// treeDegree makes nodes of at most 31 records: a change of one record copies as many in each tree it is in, a level deep or
// four. (Measured with 100,000 tasks; 8 and 32 are slower.)
const treeDegree = 16

// table is the records of a kind.
type table struct {
	kind        cluster.Kind
	primaryTree int // number of the tree by ID
	indexes     []index
}

// index finds records by what of says, which leaves those out of which it says nothing.
type index struct {
	name  string
	tree  int
	value func(o cluster.Object) string
}

// schema is all tables there are.
var schema = newSchema()

type tableSet struct {
	tables    []table
	treeCount int
}

func newSchema() (s tableSet) {
	indexes := map[cluster.Kind][]index{
		cluster.KindTask: {
			{name: byService, value: func(o cluster.Object) string { return o.(*cluster.Task).ServiceID }},
			{name: byNode, value: func(o cluster.Object) string { return o.(*cluster.Task).NodeID }},
			{name: byWaiting, value: waitingState},
			{name: byAttached, value: func(o cluster.Object) string {
				if t := o.(*cluster.Task); len(t.NetworksAttachments) > 0 && !t.Ended() {
					return byAttached
				}

				return ""
			}},
			{name: byHeld, value: func(o cluster.Object) string {
				if o.(*cluster.Task).Held() {
					return byHeld
				}

				return ""
			}},
		},
		cluster.KindService: {
			{name: byName, value: func(o cluster.Object) string { return o.(*cluster.Service).Spec.Name }},
			{name: byWaiting, value: func(o cluster.Object) string {
				if len(o.(*cluster.Service).Unmet()) > 0 {
					return byWaiting
				}

				return ""
			}},
		},
		cluster.KindNetwork: {{
			name:  byName,
			value: func(o cluster.Object) string { return o.(*cluster.Network).Spec.Name },
		}},
		cluster.KindSecret: {{
			name:  byName,
			value: func(o cluster.Object) string { return o.(*cluster.Secret).Spec.Name },
		}},
		cluster.KindConfig: {{
			name:  byName,
			value: func(o cluster.Object) string { return o.(*cluster.Config).Spec.Name },
		}},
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
	byNode     = "node"
	byWaiting  = "waiting"
	byAttached = "attached"
	byHeld     = "held"
)

func waitingState(o cluster.Object) string {
	t := o.(*cluster.Task)
	unassigned := t.Status.State == swarm.TaskStateNew || t.Status.State == swarm.TaskStatePending
	if unassigned && (t.NodeID == "" || t.Global || t.Attaches()) {
		return string(t.Status.State)
	}
	return ""
}

// tableFor is the kind's table.
func (s *tableSet) tableFor(k cluster.Kind) *table {
	for i := range s.tables {
		if s.tables[i].kind == k {
			return &s.tables[i]
		}
	}
	panic("store: no table for records of kind " + string(k))
}

// treeFor is the number of the tree of an index; "" is the one by ID.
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

// newTables are empty tables that may be written to.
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

// fork are tables with the same records that may be written to.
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

// publish ends the writing. Who publishes the store's tables holds its lock.
func (t *tables) publish() *tables {
	if t.owned != nil { // those who have them already read it
		t.owned = nil
	}
	return t
}

// forWriting are the same tables where nobody has them, otherwise a fork.
func (t *tables) forWriting() *tables {
	if t.owned != nil {
		return t
	}
	return t.fork()
}

// writableTree is a tree that only this writer has.
func (t *tables) writableTree(i int) *tree {
	if !t.owned[i] {
		t.copyMu.Lock()
		t.trees[i] = t.trees[i].Copy()
		t.copyMu.Unlock()
		t.owned[i] = true
	}
	return t.trees[i]
}

// get is the record with the ID, or nil.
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

// remove removes a record.
func (t *tables) remove(old cluster.Object) {
	tb := schema.tableFor(old.Kind())
	t.writableTree(tb.primaryTree).Delete(old.Key())
	for _, i := range tb.indexes {
		if oldKey := i.key(old); oldKey != "" {
			t.writableTree(i.tree).Delete(oldKey)
		}
	}
}

// key is the record's in the index's tree; "": it has none. Tasks are in the order of their services and slots, in which they
// are planned and so written: a place beside the last one is found in a fraction of the time of one anywhere.
func (i *index) key(o cluster.Object) string {
	v := i.value(o)
	if v == "" {
		return ""
	}

	if t, ok := o.(*cluster.Task); ok {
		service, slot := t.ServiceID, [4]byte{}
		if i.name == byService {
			service = ""
		}

		binary.BigEndian.PutUint32(slot[:], uint32(t.Slot))
		return v + "\x00" + service + string(slot[:]) + t.ID
	}

	return v + "\x00" + o.Key()
}

// list is the records whose key in the tree of the index begins with prefix, as they are when the listing begins.
func (t *tables) list(k cluster.Kind, index, prefix string) iter.Seq[cluster.Object] {
	n := schema.tableFor(k).treeFor(index)
	return func(yield func(cluster.Object) bool) {
		tr := t.trees[n]
		if t.owned != nil { // it may be written to in between
			t.copyMu.Lock()
			tr = tr.Copy()
			t.copyMu.Unlock()
		}

		tr.Ascend(prefix, func(key string, o cluster.Object) bool { return strings.HasPrefix(key, prefix) && yield(o) })
	}
}

// listByIndex is the records of which the index says the value.
func (t *tables) listByIndex(k cluster.Kind, index, value string) iter.Seq[cluster.Object] {
	return t.list(k, index, value+"\x00")
}
