package store

import (
	"io"
	"iter"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Snapshot is a consistent view of all records. It is safe for concurrent use.
type Snapshot struct {
	tables    *tables
	index     uint64
	entryTime time.Time
}

// Index returns the index of the last log entry that the snapshot includes.
func (s *Snapshot) Index() uint64 { return s.index }

// EntryTime returns the swarm time of that entry.
func (s *Snapshot) EntryTime() time.Time { return s.entryTime }

// Get returns the record with the ID, or the zero value and false.
func Get[T cluster.Object](s *Snapshot, id string) (T, bool) {
	var zero T
	if id == "" {
		return zero, false
	}

	o := s.tables.get(zero.Kind(), id)
	if o == nil {
		return zero, false
	}

	return o.(T), true
}

// List returns all records of a kind, ordered by ID.
func List[T cluster.Object](s *Snapshot) iter.Seq[T] { return ListPrefix[T](s, "") }

// ListPrefix returns the records of a kind whose IDs begin with prefix, ordered by ID.
func ListPrefix[T cluster.Object](s *Snapshot, prefix string) iter.Seq[T] {
	var zero T
	return castRecords[T](s.tables.list(zero.Kind(), "", prefix))
}

// OfKind is [List] for a kind that is known only at run time.
func (s *Snapshot) OfKind(k cluster.Kind) iter.Seq[cluster.Object] { return s.tables.list(k, "", "") }

// Count returns the number of records of a kind.
func (s *Snapshot) Count(k cluster.Kind) int {
	return s.tables.trees[schema.tableFor(k).primaryTree].Len()
}

// Swarm returns the swarm's settings, or nil if they have not been written yet.
func (s *Snapshot) Swarm() *cluster.Swarm {
	o, _ := Get[*cluster.Swarm](s, cluster.SingletonID)
	return o
}

// Node is [Get] for a node, for readers that know a snapshot only by an interface.
func (s *Snapshot) Node(id string) (*cluster.Node, bool) { return Get[*cluster.Node](s, id) }

// TasksByService returns the tasks of a service's slots, ordered by slot. Its side tasks are not among them.
func (s *Snapshot) TasksByService(id string) iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, byService, id)
}

// SideTasks returns the side tasks of a service, ordered by ID.
func (s *Snapshot) SideTasks(serviceID string) iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, bySide, serviceID)
}

// AllTasksOf returns the tasks of a service's slots, and then its side tasks.
func (s *Snapshot) AllTasksOf(serviceID string) iter.Seq[*cluster.Task] {
	return func(yield func(*cluster.Task) bool) {
		for _, index := range []string{byService, bySide} {
			for t := range listByIndex[*cluster.Task](s, index, serviceID) {
				if !yield(t) {
					return
				}
			}
		}
	}
}

// TasksByNode returns the tasks that are or were assigned to a node.
func (s *Snapshot) TasksByNode(id string) iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, byNode, id)
}

// WaitingTasks returns the tasks in the given state that planners have yet to hand to a node. Only the states new and
// pending yield any.
func (s *Snapshot) WaitingTasks(state swarm.TaskState) iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, byWaiting, string(state))
}

// WaitingServices returns the services that wait for their hooks or have unmet dependencies.
func (s *Snapshot) WaitingServices() iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byWaiting, byWaiting)
}

// ResolveDependency resolves the dependency d of dependent to a service, if that exists.
func (s *Snapshot) ResolveDependency(dependent *cluster.Service, d cluster.Dependency) (*cluster.Service, bool) {
	for _, name := range d.CandidateNames(dependent.Spec.Labels) {
		if service, ok := s.ServiceByName(name); ok {
			return service, true
		}
	}
	return nil, false
}

// AttachedTasks returns the tasks that have network addresses and are not in a terminal state.
func (s *Snapshot) AttachedTasks() iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, byAttached, byAttached)
}

// DrainingTasks returns the tasks that will be stopped once no node sends them new connections.
func (s *Snapshot) DrainingTasks() iter.Seq[*cluster.Task] {
	return listByIndex[*cluster.Task](s, byDraining, byDraining)
}

// ServiceByName returns the service with the name.
func (s *Snapshot) ServiceByName(name string) (*cluster.Service, bool) {
	return getByName[*cluster.Service](s, name)
}

// NetworkByName returns the network with the name.
func (s *Snapshot) NetworkByName(name string) (*cluster.Network, bool) {
	return getByName[*cluster.Network](s, name)
}

// SecretByName returns the secret with the name.
func (s *Snapshot) SecretByName(name string) (*cluster.Secret, bool) {
	return getByName[*cluster.Secret](s, name)
}

// ConfigByName returns the config with the name.
func (s *Snapshot) ConfigByName(name string) (*cluster.Config, bool) {
	return getByName[*cluster.Config](s, name)
}

// VolumesByName returns the volumes with the name, each of which has another home.
func (s *Snapshot) VolumesByName(name string) iter.Seq[*cluster.Volume] {
	return listByIndex[*cluster.Volume](s, byName, name)
}

// VolumesByHome returns the volumes whose data is on a node.
func (s *Snapshot) VolumesByHome(nodeID string) iter.Seq[*cluster.Volume] {
	return listByIndex[*cluster.Volume](s, byNode, nodeID)
}

// VolumeAt returns the volume with this home and name.
func (s *Snapshot) VolumeAt(nodeID, name string) (*cluster.Volume, bool) {
	for v := range s.VolumesByName(name) {
		if v.Home == nodeID {
			return v, true
		}
	}
	return nil, false
}

// IngressNetwork returns the routing mesh's network.
func (s *Snapshot) IngressNetwork() (*cluster.Network, bool) {
	for n := range listByIndex[*cluster.Network](s, byIngress, byIngress) {
		return n, true
	}
	return nil, false
}

// listByIndex returns the records with this value in the index.
func listByIndex[T cluster.Object](s *Snapshot, index, value string) iter.Seq[T] {
	var zero T
	return castRecords[T](s.tables.listByIndex(zero.Kind(), index, value))
}

func castRecords[T cluster.Object](all iter.Seq[cluster.Object]) iter.Seq[T] {
	return func(yield func(T) bool) {
		for o := range all {
			if !yield(o.(T)) {
				return
			}
		}
	}
}

func getByName[T cluster.Object](s *Snapshot, name string) (T, bool) {
	if name != "" {
		for o := range listByIndex[T](s, byName, name) {
			return o, true
		}
	}

	var zero T
	return zero, false
}

// Tx is a writable snapshot whose reads see its own writes. It is not safe for concurrent use.
type Tx struct {
	*Snapshot
	base    *Snapshot
	changes []Change
}

func (s *Store) beginTx() *Tx {
	s.mu.Lock()
	defer s.mu.Unlock()

	base := s.snapshotLocked()
	return &Tx{Snapshot: &Snapshot{tables: base.tables.fork(), index: s.index, entryTime: base.entryTime}, base: base}
}

// Before returns the records without the transaction's writes.
func (tx *Tx) Before() *Snapshot { return tx.base }

// Events describes the writes so far, each relative to the records before the transaction.
func (tx *Tx) Events() []Event {
	events := make([]Event, len(tx.changes))
	for i, c := range tx.changes {
		events[i] = Event{
			Kind: c.Kind,
			ID:   c.ID,
			Old:  tx.base.tables.get(c.Kind, c.ID),
			New:  c.Value,
		}
	}
	return events
}

// Write adds a change to the transaction. The caller must not modify the change's record afterwards.
func (tx *Tx) Write(c Change) {
	tx.changes = append(tx.changes, c)
	old := tx.tables.get(c.Kind, c.ID)

	deltas := loadDeltas{}
	deltas.replace(old, c.Value)
	deltas.applyTo(tx.tables)

	switch {
	case !c.Delete:
		tx.tables.put(old, c.Value.Clone())
	case old != nil:
		tx.tables.remove(old)
	}
}

// snapshotFormat is the version of a snapshot's encoding.
const snapshotFormat = 1

type snapshotHeader struct {
	Format int
	Index  uint64
	At     time.Time
}

type snapshotRecord struct {
	Kind cluster.Kind // "" ends the snapshot
	Data cbor.RawMessage
}

// Persist writes the snapshot to w, for [Store.Restore].
func (s *Snapshot) Persist(w io.Writer) error {
	enc := encMode.NewEncoder(w)
	if err := enc.Encode(snapshotHeader{snapshotFormat, s.index, s.entryTime}); err != nil {
		return err
	}

	specs := specCache{}
	for _, k := range cluster.Kinds() {
		for o := range s.tables.list(k, "", "") {
			v, err := specs.encodable(o)
			if err != nil {
				return err
			}

			data, err := Marshal(v)
			if err != nil {
				return err
			}
			if err := enc.Encode(snapshotRecord{k, data}); err != nil {
				return err
			}
		}
	}

	return enc.Encode(snapshotRecord{})
}
