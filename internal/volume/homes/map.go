package homes

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxBoundSlots limits the slots of one service in a record. A job may have any number.
const maxBoundSlots = 256

// Map holds the volume records, amended by the tasks that they do not cover yet. A volume without a record has no ID.
type Map struct {
	snap     *store.Snapshot
	byName   map[string][]*cluster.Volume // shallow copies
	amended  map[*cluster.Volume]bool
	bindings map[slotVolume]binding
	tasks    []*cluster.Task // all that follow their data

	wanted  map[slot]bool   // the slot has or needs a task
	placed  map[slot]string // the node of its live task
	running map[slot]bool
}

// slot identifies a replica across the services that have had a name.
type slot struct {
	service string
	number  int
}

// slotVolume is a slot's mount of a volume name.
type slotVolume struct {
	slot
	name string
}

// binding holds the volume that a slot ran with last, and when that task was created.
type binding struct {
	volume *cluster.Volume
	at     time.Time
}

func slotOf(t *cluster.Task) slot          { return slot{t.ServiceName, t.DataSlot()} }
func slotOfUser(u cluster.VolumeUser) slot { return slot{u.Service, u.Slot} }

func newMap(snap *store.Snapshot) *Map {
	m := &Map{
		snap:     snap,
		byName:   map[string][]*cluster.Volume{},
		amended:  map[*cluster.Volume]bool{},
		bindings: map[slotVolume]binding{},
		wanted:   map[slot]bool{},
		placed:   map[slot]string{},
		running:  map[slot]bool{},
	}
	for v := range store.List[*cluster.Volume](snap) {
		m.addRecord(cluster.ShallowCopy(v))
	}

	sw := snap.Swarm()
	for svc := range store.List[*cluster.Service](snap) {
		hadVolumes := svc.PreviousSpec != nil && HasVolumes(&svc.PreviousSpec.TaskTemplate)
		if !HasVolumes(&svc.Spec.TaskTemplate) && !hadVolumes || !svc.FollowsData(sw) {
			continue
		}

		for t := range snap.AllTasksOf(svc.ID) {
			if HasVolumes(&t.Spec) {
				m.tasks = append(m.tasks, t)
			}
		}
	}

	return m
}

func (m *Map) addRecord(v *cluster.Volume) {
	m.byName[v.Name] = append(m.byName[v.Name], v)
	for _, u := range v.Users {
		key := slotVolume{slotOfUser(u), v.Name}
		if last, ok := m.bindings[key]; !ok || u.At.After(last.at) {
			m.bindings[key] = binding{v, u.At}
		}
	}
}

// Load returns the map of a snapshot. A task that is still starting counts as a home, so that services which are
// deployed together meet on one node; if the start fails, no binding remains.
func Load(snap *store.Snapshot) *Map {
	m := newMap(snap)
	for _, t := range m.tasks {
		if wantsData(t) {
			m.Want(t)
		}

		switch present := t.OccupiesNode() && IsUpFor(snap, t.NodeID, t.ID); {
		case present && t.WantsToRun():
			m.Place(t, t.NodeID)
		case !isMarked(t) && (present || HasRun(t)):
			m.bind(t, t.NodeID)
		}
	}

	return m
}

// Unrecorded returns what has to be written so that the records cover every task that has run. A task takes two plans:
//
//  1. It has run on a node. volumes has the records, new or changed, that name the node as a home and its slot as a
//     user.
//  2. Those are stored. covered has the task, to be marked [cluster.DataRecorded].
//
// A marked task counts only while it is live, or a slot's history would bring back a home that its data has left.
func Unrecorded(snap *store.Snapshot) (volumes []*cluster.Volume, covered []*cluster.Task) {
	m := newMap(snap)
	for _, t := range m.tasks {
		if HasRun(t) && (!isMarked(t) || IsLive(t)) {
			m.bind(t, t.NodeID)
		}
	}

	volumes = m.amendedVolumes()
	unwritten := map[string]bool{}
	for _, v := range volumes {
		unwritten[v.Name] = true
	}

	isUnwritten := func(name string) bool { return unwritten[name] }
	for _, t := range m.tasks {
		if HasRun(t) && !isMarked(t) && !slices.ContainsFunc(Names(t), isUnwritten) {
			covered = append(covered, t)
		}
	}

	return volumes, covered
}

// isMarked reports whether the records have dealt with the task: its data is recorded, or superseded.
func isMarked(t *cluster.Task) bool { return t.Data != "" }

// amendedVolumes returns the volumes that differ from their records or have none, sorted by name.
func (m *Map) amendedVolumes() (volumes []*cluster.Volume) {
	for _, name := range slices.Sorted(maps.Keys(m.byName)) {
		for _, v := range m.byName[name] {
			if m.amended[v] {
				volumes = append(volumes, v)
			}
		}
	}
	return volumes
}

// HasRun reports whether the task got past its start. A short one may be reported complete without ever running.
func HasRun(t *cluster.Task) bool {
	return !t.RunningAt.IsZero() || t.Status.State == swarm.TaskStateComplete
}

// Tasks returns the stored tasks that follow their data.
func (m *Map) Tasks() []*cluster.Task { return m.tasks }

// Want reserves the volumes of the task's slot for it.
func (m *Map) Want(t *cluster.Task) { m.wanted[slotOf(t)] = true }

// Place notes that a task which follows its data is on the node.
func (m *Map) Place(t *cluster.Task, nodeID string) {
	m.bind(t, nodeID)
	m.placed[slotOf(t)] = nodeID
	if t.Status.State == swarm.TaskStateRunning {
		m.running[slotOf(t)] = true
	}
}

// At returns the volume with this home and name, or nil.
func (m *Map) At(nodeID, name string) *cluster.Volume {
	for _, v := range m.byName[name] {
		if v.Home == nodeID {
			return v
		}
	}
	return nil
}

// Occupies reports whether the node has, is receiving or is giving up a volume of that name.
func (m *Map) Occupies(nodeID, name string) bool {
	return m.At(nodeID, name) != nil || slices.Contains(m.nodesInTransit(name, nil), nodeID)
}

// bind makes the node a home of the task's volumes.
func (m *Map) bind(t *cluster.Task, nodeID string) {
	owner := cluster.DataOwner(&m.serviceOf(t).Spec)
	for _, name := range Names(t) {
		v := m.At(nodeID, name)
		if v == nil {
			v = &cluster.Volume{Name: name, Home: nodeID, Epoch: 1}
			m.byName[name] = append(m.byName[name], v)
		}

		if !slices.Contains(v.Owners, owner) {
			v.Owners = append(slices.Clone(v.Owners), owner)
			m.amended[v] = true
		}

		if t.CreatedAt.After(v.UsedAt) {
			v.UsedAt, v.RemovedOn = t.CreatedAt, ""
			m.amended[v] = true
		}

		m.bindSlot(v, cluster.VolumeUser{Service: t.ServiceName, Slot: t.DataSlot(), At: t.CreatedAt})
	}
}

// bindSlot makes v the slot's only volume of that name, unless a later task of the slot has run.
func (m *Map) bindSlot(v *cluster.Volume, user cluster.VolumeUser) {
	key := slotVolume{slotOfUser(user), v.Name}
	last, bound := m.bindings[key]
	if bound && !user.At.IsZero() && !user.At.After(last.at) { // a task that is not stored yet has no time
		return
	}

	delete(m.bindings, key)
	isSlot := func(u cluster.VolumeUser) bool { return slotOfUser(u) == slotOfUser(user) }
	for _, other := range m.byName[v.Name] {
		if bound && slices.ContainsFunc(other.Users, isSlot) {
			other.Users = slices.DeleteFunc(slices.Clone(other.Users), isSlot)
			m.amended[other] = true
		}
	}

	if countSlots(v, user.Service) < maxBoundSlots {
		v.Users = append(slices.Clone(v.Users), user)
		m.bindings[key] = binding{v, user.At}
		m.amended[v] = true
	}
}

// boundVolume returns the volume of that name with which the slot ran last, or nil.
func (m *Map) boundVolume(s slot, name string) *cluster.Volume {
	return m.bindings[slotVolume{s, name}].volume
}

func countSlots(v *cluster.Volume, service string) (n int) {
	for _, u := range v.Users {
		if u.Service == service {
			n++
		}
	}
	return n
}

// serviceOf returns the service of a task that follows its data, and therefore has one.
func (m *Map) serviceOf(t *cluster.Task) *cluster.Service {
	svc, _ := store.Get[*cluster.Service](m.snap, t.ServiceID)
	return svc
}
