package dispatch

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

// overlayView is one overlay network in a view. Its serial changes whenever the network does.
type overlayView struct {
	serial  uint64
	value   *network.Overlay
	encoded func() ([]byte, error) // encodes value, once
	deltas  deltaCache
}

// deltaSince returns the encoded change from prev to o.
func (o *overlayView) deltaSince(prev *overlayView) ([]byte, error) {
	return o.deltas.get(prev.serial, func() ([]byte, error) {
		return store.Marshal(network.DiffOverlays(prev.value, o.value))
	})
}

// overlaySet holds the networks that have tasks, by ID.
type overlaySet map[string]*overlayView

// nextOverlays returns old with the changed networks replaced by derived, and the nodes that must hear of it. A network
// that turns out to be equal keeps its pointer and serial.
func nextOverlays(
	old overlaySet,
	derived []*network.Overlay,
	changed dirtyNetworks,
	serial uint64,
) (next overlaySet, nodes []string) {
	dirty := overlaySet{} // nil for a network that is gone
	ids := maps.Keys(changed.networks)
	if changed.all {
		ids = maps.Keys(old)
	}

	for id := range ids {
		if old[id] != nil {
			dirty[id] = nil
		}
	}

	for _, o := range derived {
		if prev := old[o.ID]; prev != nil && prev.value.Equal(o) {
			delete(dirty, o.ID)
			continue
		}

		dirty[o.ID] = &overlayView{
			serial:  serial,
			value:   o,
			encoded: sync.OnceValues(func() ([]byte, error) { return store.Marshal(o) }),
		}
	}

	if len(dirty) == 0 {
		return old, nil
	}

	next = maps.Clone(old)
	for id, o := range dirty {
		nodes = o.appendPeers(old[id].appendPeers(nodes))
		next[id] = o
		if o == nil {
			delete(next, id)
		}
	}

	return next, nodes
}

// countChangedEntries returns the number of names and endpoints in the dirty networks that differ from those in old.
func (set overlaySet) countChangedEntries(old overlaySet, dirty dirtyNetworks) (count int) {
	for id := range dirty.networks {
		if o := set[id]; o != nil && o != old[id] {
			count += len(o.value.Names) + len(o.value.Endpoints)
		}
	}
	return count
}

// appendPeers appends the IDs of the nodes with a task on the network, which may be nil.
func (o *overlayView) appendPeers(nodes []string) []string {
	if o != nil {
		for _, p := range o.value.Peers {
			nodes = append(nodes, p.NodeID)
		}
	}
	return nodes
}

// idsForNode returns the sorted IDs of the networks that a node's tasks are attached to.
func (set overlaySet) idsForNode(snap *store.Snapshot, node string) []string {
	if len(set) == 0 {
		return nil
	}

	var ids []string
	for t := range snap.TasksByNode(node) {
		if !isAssigned(t) || t.Ended() {
			continue
		}

		for _, a := range t.NetworksAttachments {
			if set[a.Network.ID] != nil && !slices.Contains(ids, a.Network.ID) {
				ids = append(ids, a.Network.ID)
			}
		}
	}

	slices.Sort(ids)
	return ids
}

// addOverlayChanges adds the changes to the node's networks to f and marks them as sent.
func (sess *session) addOverlayChanges(v *view, f *protocol.Frame) error {
	want := v.overlays.idsForNode(v.snap, sess.node)
	for _, id := range want {
		o := v.overlays[id]
		if sess.overlays[id] == o {
			continue
		}
		if err := sess.addOverlay(f, o); err != nil {
			return fmt.Errorf("encoding network %s: %w", o.value.Name, err)
		}

		if sess.overlays == nil {
			sess.overlays = overlaySet{}
		}
		sess.overlays[id] = o
	}

	for id := range sess.overlays {
		if !slices.Contains(want, id) {
			f.OverlaysGone = append(f.OverlaysGone, id)
			delete(sess.overlays, id)
		}
	}

	slices.Sort(f.OverlaysGone)
	return nil
}

// addOverlay adds a network to f: as a delta if the agent has an earlier state, or else whole.
func (sess *session) addOverlay(f *protocol.Frame, o *overlayView) error {
	if sent := sess.overlays[o.value.ID]; sent != nil {
		delta, err := o.deltaSince(sent)
		f.OverlayDeltas = append(f.OverlayDeltas, delta)
		return err
	}

	whole, err := o.encoded()
	f.Overlays = append(f.Overlays, whole)
	return err
}

// DesiredNetwork returns a node's desired network state according to this manager's replica, or nil before
// [Server.Run].
func (s *Server) DesiredNetwork(node string) *network.Desired {
	s.mu.Lock()
	v := s.view
	s.mu.Unlock()

	if v == nil {
		return nil
	}

	d := &network.Desired{Version: v.version, Self: node, Ingress: v.mesh.ingress}
	for _, id := range v.overlays.idsForNode(v.snap, node) {
		d.Overlays = append(d.Overlays, v.overlays[id].value)
	}

	return d
}
