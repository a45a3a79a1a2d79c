package homes

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// CheckUnanchored returns an error if the group's tasks use a folder of their node; see [cluster.AnchorName].
func (g *Group) CheckUnanchored() error {
	for _, v := range g.Volumes {
		if cluster.IsAnchor(v.Name) {
			return fmt.Errorf("its tasks write to a folder of %s: copy that yourself, then run shoal volume move %s NODE",
				Hostname(g.homes.snap, v.Home), Ref(g.homes.snap, v))
		}
	}
	return nil
}

// findFormerAnchor returns the anchor that decides the node of a task whose own anchors are all new, or nil. A path
// changes when a person has renamed the folder, so the task stays where its slot last had a folder, or else where a
// service that shares the new one did. A constraint that excludes that node wins. chosen holds the task's volumes.
func (m *Map) findFormerAnchor(t *cluster.Task, chosen []*cluster.Volume) (found *cluster.Volume) {
	isNew := func(name string) bool { return cluster.IsAnchor(name) && m.boundVolume(slotOf(t), name) == nil }
	anchors := slices.DeleteFunc(Names(t), func(name string) bool { return !isNew(name) })
	isAnchored := slices.ContainsFunc(chosen, func(v *cluster.Volume) bool { return cluster.IsAnchor(v.Name) })
	if len(anchors) == 0 || isAnchored {
		return nil
	}

	svc, slots := m.serviceOf(t), []slot{slotOf(t)}
	sharesAnchor := func(name string) bool { return slices.Contains(anchors, name) }
	for _, other := range PlannedServices(m.snap, t.Labels[cluster.LabelStack]) {
		if other.Spec.Name != t.ServiceName && slices.ContainsFunc(Names(NextTask(other, 1)), sharesAnchor) {
			slots = append(slots, slot{other.Spec.Name, t.DataSlot()})
		}
	}

	for _, s := range slots {
		var latest time.Time
		for _, name := range slices.Sorted(maps.Keys(m.byName)) {
			b, isBound := m.bindings[slotVolume{s, name}]
			if isBound && cluster.IsAnchor(name) && HoldsData(b.volume) && (found == nil || b.at.After(latest)) {
				found, latest = b.volume, b.at
			}
		}

		if found != nil {
			if home, isMember := m.snap.Node(found.Home); isMember && !Suits(home, svc) {
				return nil
			}
			return found
		}
	}
	return nil
}

// listCreatedFolders returns the folders that a task's node would create if it lacked them, and that may hold data.
func listCreatedFolders(t *cluster.Task) (folders []string) {
	if t.Spec.ContainerSpec == nil || !cluster.IsComposeMode(t.Labels) {
		return nil
	}

	for _, m := range t.Spec.ContainerSpec.Mounts {
		folder := cluster.HostFolderOf(m)
		if m.BindOptions != nil && m.BindOptions.CreateMountpoint && !cluster.IsSystemPath(folder) {
			folders = append(folders, folder)
		}
	}
	return folders
}

// NeedsVerdict reports whether data may decide a task's node: its own volumes, or a host folder of another stack.
func NeedsVerdict(snap *store.Snapshot, t *cluster.Task) bool {
	if len(listCreatedFolders(t)) == 0 {
		return Follows(snap, t)
	}

	svc, exists := store.Get[*cluster.Service](snap, t.ServiceID)
	return exists && svc.FollowsData(snap.Swarm())
}

// addSharedAnchors adds to a task's volumes the anchors of the folders that it mounts and other stacks use. Any other
// node would give the task an empty folder. A constraint that excludes an anchor's node asks for that.
func (m *Map) addSharedAnchors(t *cluster.Task, chosen []*cluster.Volume) []*cluster.Volume {
	for _, folder := range listCreatedFolders(t) {
		anchors := m.listAnchors(t, folder)
		isThere := func(v *cluster.Volume) bool { return v.Home == chosen[0].Home }

		// A slot that has run with the folder beside its other data has its own, or one that all nodes share.
		isSettled := len(chosen) > 0 && (slices.ContainsFunc(anchors, isThere) || m.hasRunWith(t, folder))
		if len(anchors) > 0 && !isSettled {
			chosen = append(chosen, anchors[0])
		}
	}
	return chosen
}

// listAnchors returns the anchors that overlap a folder, on nodes that suit a task. Readers have no anchor, so the
// first writer of a folder gets a new one on a node where the folder is read.
func (m *Map) listAnchors(t *cluster.Task, folder string) (anchors []*cluster.Volume) {
	suits := func(nodeID string) bool {
		node, isMember := m.snap.Node(nodeID)
		return !isMember || Suits(node, m.serviceOf(t))
	}

	for _, name := range slices.Sorted(maps.Keys(m.byName)) {
		for _, v := range m.byName[name] {
			if cluster.AnchorOverlaps(name, folder) && HoldsData(v) && suits(v.Home) {
				anchors = append(anchors, v)
			}
		}
	}

	own := cluster.AnchorName(t.Labels[cluster.LabelStack], folder)
	if len(anchors) > 0 || !slices.Contains(Names(t), own) {
		return anchors
	}

	isOverlapping := func(other string) bool { return cluster.AnchorOverlaps(own, other) }
	for s := range store.List[*cluster.Service](m.snap) {
		if !slices.ContainsFunc(listCreatedFolders(NextTask(s, 1)), isOverlapping) || !s.FollowsData(m.snap.Swarm()) {
			continue
		}

		for reader := range m.snap.TasksByService(s.ID) {
			if IsLive(reader) && HasRun(reader) && IsUp(m.snap, reader.NodeID) && suits(reader.NodeID) {
				return []*cluster.Volume{{Name: own, Home: reader.NodeID, Epoch: 1}}
			}
		}
	}
	return nil
}

// hasRunWith reports whether an earlier task of a task's slot has run with a host folder.
func (m *Map) hasRunWith(t *cluster.Task, folder string) bool {
	for earlier := range m.snap.TasksInSlot(t.ServiceID, t.DataSlot()) {
		if HasRun(earlier) && slices.Contains(listCreatedFolders(earlier), folder) {
			return true
		}
	}
	return false
}

// placeNewAnchors gives those of a task's anchors that have no home the nodes on which its stack has last written to
// their folders. That is where the data of a stack from before anchors is.
func (m *Map) placeNewAnchors(t *cluster.Task) {
	stack := t.Labels[cluster.LabelStack]
	for _, name := range Names(t) {
		if !cluster.IsAnchor(name) {
			continue
		}

		if v := FindUnadopted(m.snap, t); v != nil && len(m.byName[v.Name]) == 0 { // the anchor must not pull it from that
			m.byName[v.Name] = []*cluster.Volume{v}
		}

		for _, writer := range m.findEarlierWriters(stack, name) {
			v := m.At(writer.NodeID, name)
			if v == nil {
				v = &cluster.Volume{Name: name, Home: writer.NodeID, Epoch: 1}
				m.byName[name] = append(m.byName[name], v)
			}
			m.bindSlot(v, cluster.VolumeUser{Service: writer.ServiceName, Slot: writer.Slot, At: writer.CreatedAt})
		}
	}
}

// findEarlierWriters returns the last task of each slot, if that has written to an anchor's folder without the anchor.
func (m *Map) findEarlierWriters(stack, anchor string) (writers []*cluster.Task) {
	for _, s := range m.snap.StackServices(stack) {
		tasks := slices.SortedFunc(m.snap.TasksByService(s.ID), func(a, b *cluster.Task) int {
			return b.CreatedAt.Compare(a.CreatedAt)
		})

		seen := map[int]bool{}
		for _, t := range tasks {
			if !HasRun(t) || t.Global || seen[t.Slot] {
				continue
			}

			seen[t.Slot] = true
			if writesToFolder(t, anchor) && !slices.Contains(Names(t), anchor) &&
				IsUp(m.snap, t.NodeID) && !mustLeave(m.snap, s, t.NodeID) {
				writers = append(writers, t)
			}
		}
	}
	return writers
}

// FindUnadopted returns a slot volume or anchor of a task that the last one of its slot has run without, with that one's
// node as its home, or nil. Only a start there brings its data into the records, after which it can move.
func FindUnadopted(snap *store.Snapshot, t *cluster.Task) *cluster.Volume {
	var last *cluster.Task
	for other := range snap.TasksInSlot(t.ServiceID, t.DataSlot()) {
		if HasRun(other) && (last == nil || other.CreatedAt.After(last.CreatedAt)) {
			last = other
		}
	}

	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok || last == nil || !IsUp(snap, last.NodeID) || mustLeave(snap, svc, last.NodeID) {
		return nil
	}

	for name, m := range Mounts(t) {
		isThere := cluster.IsSlotVolume(t.ServiceName, m) || writesToFolder(last, name)
		if _, isRecorded := snap.VolumeAt(last.NodeID, name); isThere && !isRecorded && !slices.Contains(Names(last), name) {
			return &cluster.Volume{Name: name, Home: last.NodeID, Epoch: 1}
		}
	}
	return nil
}

// writesToFolder reports whether a task may write to the folder of an anchor.
func writesToFolder(t *cluster.Task, anchor string) bool {
	return slices.ContainsFunc(writableMounts(&t.Spec), func(m mount.Mount) bool {
		return isFolderOf(anchor, t.Labels[cluster.LabelStack], m)
	})
}

// isFolderOf reports whether a mount shows the folder of one of a stack's anchors.
func isFolderOf(anchor, stack string, m mount.Mount) bool {
	folder := cluster.HostFolderOf(m)
	return folder != "" && cluster.AnchorName(stack, folder) == anchor
}
