package dispatch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/store"
)

const (
	// minViewInterval and maxGap bound the time between two views. The first change after a quiet time is never delayed; under
	// a flood the time between views is gapFactor times what a view costs, so that at most a third of one CPU goes
	// into making them.
	minViewInterval = 3 * time.Millisecond
	maxViewInterval = 500 * time.Millisecond
	viewCostFactor  = 2
)

// view is what all sessions send from: one consistent state. It is immutable.
type view struct {
	snap          *store.Snapshot
	version       uint64 // up to which sessions were told what changed; snap has this or more
	epoch         uint64
	period        time.Duration
	managers      []swarm.Peer
	mesh          meshView
	overlays      overlaySet
	overlaySerial uint64 // changes with the overlays
}

// meshView is the routing mesh, and how it differs from the one before. Equal serials are equal meshes.
type meshView struct {
	serial  uint64
	ingress *network.Ingress
	encoded func() ([]byte, error) // the encoded ingress, made once; nil for none
	delta   []byte                 // the encoded change from serial-1; nil if it is to be sent whole
}

// runViews makes a view of every change.
func (s *Server) runViews(ctx context.Context) error {
	w, snap := s.cfg.Store.Watch()
	defer w.Close()
	v, err := s.buildView(nil, snap, snap.Index(), dirtyNetworks{all: true})
	if err != nil {
		return err
	}

	s.publishView(v, nil)

	tick := time.NewTicker(time.Second) // the list of managers may change without a record
	defer tick.Stop()
	for {
		select {
		case <-w.Ready():
		case <-tick.C:
		case <-s.refreshView:
		case <-ctx.Done():
			return nil
		}

		began := time.Now()
		// All events up to this index are queued, so that with them taken everything up to the version was seen. The
		// snapshot comes last: it has all that the events speak of. It may have more, which the next events tell again.
		version := s.cfg.Store.Index()
		events, last := w.Take()
		version = max(version, last)
		snap := s.cfg.Store.Snapshot()
		if slices.ContainsFunc(events, func(e store.Event) bool { return e.Reset }) {
			// Everything may be different, the version even lower: agents begin anew from a complete view.
			s.cancelSessions(errReset)
			v, err = s.buildView(v, snap, last, dirtyNetworks{all: true})
			if err != nil {
				return err
			}

			s.publishView(v, nil)
			continue
		}

		v, err = s.buildView(v, snap, version, networksDirtiedBy(events))
		if err != nil {
			return err
		}

		s.publishView(v, events)
		if len(events) == 0 {
			continue
		}

		gap := min(max(minViewInterval, viewCostFactor*time.Since(began)), maxViewInterval)
		select {
		case <-time.After(gap):
		case <-ctx.Done():
			return nil
		}
	}
}

// buildView is the view of snap, of which all up to version was seen; old is the one before, or nil, since which so much changed.
func (s *Server) buildView(old *view, snap *store.Snapshot, version uint64, changed dirtyNetworks) (*view, error) {
	v := &view{
		snap:     snap,
		version:  version,
		period:   heartbeatPeriod(snap),
		managers: slices.Clone(s.cfg.Managers()),
	}
	if sw := snap.Swarm(); sw != nil {
		v.epoch = sw.Epoch
	}

	slices.SortFunc(v.managers, func(a, b swarm.Peer) int {
		if a.NodeID != b.NodeID {
			return strings.Compare(a.NodeID, b.NodeID)
		}

		return strings.Compare(a.Addr, b.Addr)
	})
	if old != nil {
		v.mesh = old.mesh
		v.overlays = old.overlays
		v.overlaySerial = old.overlaySerial
	}

	if changed.empty() {
		return v, nil
	}

	in := network.Input{
		Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
		Services: slices.Collect(store.List[*cluster.Service](snap)),
		Tasks:    slices.Collect(snap.AttachedTasks()),
		Port:     s.cfg.DataPathPort,
	}
	in.Network, _ = snap.IngressNetwork()
	next, err := nextMesh(v.mesh, network.Derive(in))
	v.mesh = next
	derived := network.DeriveOverlays(in, slices.Collect(changed.filter(store.List[*cluster.Network](snap))))
	if o := nextOverlays(v.overlays, derived, changed, v.overlaySerial+1); !maps.Equal(o, v.overlays) {
		v.overlays = o
		v.overlaySerial++
	}

	return v, err
}

// nextMesh returns old if in is no different.
func nextMesh(old meshView, in *network.Ingress) (meshView, error) {
	if old.serial != 0 && old.ingress == nil && in == nil {
		return old, nil
	}

	m := meshView{serial: old.serial + 1, ingress: in}
	var err error
	if old.ingress != nil && in != nil {
		d := network.Diff(old.ingress, in)
		if d == nil {
			return old, nil
		}
		m.delta, err = store.Marshal(d)
		if err != nil {
			return old, fmt.Errorf("encoding a change of the routing mesh: %w", err)
		}
	}

	if in != nil {
		m.encoded = sync.OnceValues(func() ([]byte, error) { return store.Marshal(in) })
	}

	return m, nil
}

// fullUpdate is the whole mesh.
func (m *meshView) fullUpdate() (*protocol.Mesh, error) {
	if m.ingress == nil {
		return &protocol.Mesh{}, nil
	}
	b, err := m.encoded()
	if err != nil {
		return nil, fmt.Errorf("encoding the routing mesh: %w", err)
	}
	return &protocol.Mesh{Ingress: b}, nil
}

// updateSince says how the mesh differs from an earlier one, for an agent that has that.
func (m *meshView) updateSince(prev meshView) (*protocol.Mesh, error) {
	switch {
	case prev.serial == m.serial:
		return nil, nil
	case prev.serial+1 == m.serial && m.delta != nil:
		return &protocol.Mesh{Delta: m.delta}, nil
	case prev.ingress == nil || m.ingress == nil:
		return m.fullUpdate()
	}

	// The agent is more than one behind: it gets one change for all.
	d := network.Diff(prev.ingress, m.ingress)
	if d == nil {
		return nil, nil
	}

	b, err := store.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("encoding a change of the routing mesh: %w", err)
	}

	return &protocol.Mesh{Delta: b}, nil
}

// publishView makes v the view, marks what the events changed for each session and wakes those that have to send.
func (s *Server) publishView(v *view, events []store.Event) {
	var removed []*session
	s.mu.Lock()
	old := s.view
	s.view = v
	close(s.viewChanged)
	s.viewChanged = make(chan struct{})
	for _, e := range events {
		switch e.Kind {
		case cluster.KindTask:
			if isStatusOnly(e) {
				continue // it comes from the node itself
			}

			for _, o := range []cluster.Object{e.Old, e.New} {
				t, ok := o.(*cluster.Task)
				if !ok {
					continue
				}

				if sess := s.sessions[t.NodeID]; sess != nil {
					sess.markDirtyLocked(t.ID)
				}
			}
		case cluster.KindCredentials:
			for t := range v.snap.TasksByService(e.ID) {
				if sess := s.sessions[t.NodeID]; sess != nil && usesFiles(t) {
					sess.markDirtyLocked(t.ID)
				}
			}
		case cluster.KindNode:
			if sess := s.sessions[e.ID]; sess != nil && e.New == nil {
				removed = append(removed, sess)
			}
		}
	}

	affectsAll := old == nil || old.mesh.serial != v.mesh.serial || old.overlaySerial != v.overlaySerial ||
		old.period != v.period || !slices.Equal(old.managers, v.managers)
	if affectsAll {
		for _, sess := range s.sessions {
			sess.notify()
		}
	}
	s.mu.Unlock()

	for _, sess := range removed {
		sess.cancel(errRemoved)
	}
}

// isStatusOnly says whether the event of a task changes nothing for its node.
func isStatusOnly(e store.Event) bool {
	before, existed := e.Old.(*cluster.Task)
	after, exists := e.New.(*cluster.Task)
	return existed && exists && before.Version == after.Version &&
		isAssigned(before) == isAssigned(after) && usesFiles(before) == usesFiles(after)
}

// waitView waits for a view that has everything up to the version.
func (s *Server) waitView(ctx context.Context, version uint64) error {
	if err := s.cfg.Store.WaitIndex(ctx, version); err != nil {
		return err
	}

	for {
		s.mu.Lock()
		v, next := s.view, s.viewChanged
		s.mu.Unlock()
		if v != nil && v.version >= version {
			return nil
		}

		select {
		case s.refreshView <- struct{}{}:
		default:
		}

		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
