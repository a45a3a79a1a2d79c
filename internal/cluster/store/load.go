package store

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

// Load sums up the tasks that occupy a node; see [cluster.Task.OccupiesNode]. The store maintains it so that placement
// need not scan the tasks. It is derived data and is not persisted.
type Load struct {
	NodeID                string
	Tasks                 int
	NanoCPUs, MemoryBytes int64 // reserved
	Successors            int   // tasks with a [cluster.Task.Predecessor]
}

// Loads returns the load of every node that has one, ordered by node ID.
func (s *Snapshot) Loads() iter.Seq[*Load] {
	return func(yield func(*Load) bool) {
		s.tables.loads.Scan(func(_ string, l *Load) bool { return yield(l) })
	}
}

// loadDeltas accumulates changes in load, by node ID.
type loadDeltas map[string]*Load

// replace accounts for one record replacing another. Either may be nil.
func (l loadDeltas) replace(old, updated cluster.Object) {
	l.add(old, -1)
	l.add(updated, 1)
}

func (l loadDeltas) add(o cluster.Object, sign int) {
	t, ok := o.(*cluster.Task)
	if !ok || !t.OccupiesNode() {
		return
	}

	d := l[t.NodeID]
	if d == nil {
		d = &Load{NodeID: t.NodeID}
		l[t.NodeID] = d
	}

	r := cluster.Reservations(&t.Spec)
	d.Tasks += sign
	d.NanoCPUs += int64(sign) * r.NanoCPUs
	d.MemoryBytes += int64(sign) * r.MemoryBytes
	if t.Predecessor != "" {
		d.Successors += sign
	}
}

// applyTo adds the deltas to the loads in t. They must not be used afterwards.
func (l loadDeltas) applyTo(t *tables) {
	for id, d := range l {
		if current, ok := t.loads.Get(id); ok {
			d.Tasks += current.Tasks
			d.Successors += current.Successors
			d.NanoCPUs += current.NanoCPUs
			d.MemoryBytes += current.MemoryBytes
		}

		if d.Tasks == 0 {
			t.loads.Delete(id)
		} else {
			t.loads.Set(id, d)
		}
	}
}
