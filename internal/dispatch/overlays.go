package dispatch

import (
	"fmt"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/store"
)

// overlayView is a network of the swarm in a view. Equal serials of one ID are equal networks.
type overlayView struct {
	serial  uint64
	value   *network.Overlay
	encoded func() ([]byte, error) // the encoded value, made once
}

// overlaySet are all networks that have tasks, by ID.
type overlaySet map[string]*overlayView

// nextOverlays is what the list of those that changed makes of old: networks that are no different stay the same value.
func nextOverlays(old overlaySet, derived []*network.Overlay, changed dirtyNetworks, serial uint64) overlaySet {
	next := overlaySet{}
	for id, o := range old {
		if !changed.has(id) {
			next[id] = o
		}
	}

	for _, o := range derived {
		if prev := old[o.ID]; prev != nil && prev.value.Equal(o) {
			next[o.ID] = prev
			continue
		}

		next[o.ID] = &overlayView{
			serial:  serial,
			value:   o,
			encoded: sync.OnceValues(func() ([]byte, error) { return store.Marshal(o) }),
		}
	}

	return next
}

// idsForNode are the IDs of the networks that a node's tasks are on.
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

// addOverlayChanges puts what changed of the node's networks into a frame.
func (sess *session) addOverlayChanges(v *view, f *protocol.Frame) error {
	want := v.overlays.idsForNode(v.snap, sess.node)
	for _, id := range want {
		o := v.overlays[id]
		if sess.overlays[id] == o.serial {
			continue
		}

		b, err := o.encoded()
		if err != nil {
			return fmt.Errorf("encoding network %s: %w", o.value.Name, err)
		}

		f.Overlays = append(f.Overlays, b)
		if sess.overlays == nil {
			sess.overlays = map[string]uint64{}
		}

		sess.overlays[id] = o.serial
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

// Network is what a node's network is to be by this manager's records, nil before [Server.Run].
func (s *Server) Network(node string) *network.Desired {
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
