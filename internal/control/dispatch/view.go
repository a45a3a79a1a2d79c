package dispatch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/drill"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

// view is the consistent, immutable state from which all sessions build their frames.
type view struct {
	snap          *store.Snapshot
	version       uint64        // changes up to here are marked in the sessions; snap may be newer
	outdated      chan struct{} // closed when a view of another version is published
	epoch         uint64
	period        time.Duration
	managers      []swarm.Peer
	mesh          meshView
	edge          edgeView
	volumes       volumeView
	images        imageView
	overlays      overlaySet
	overlayNodes  []string      // the nodes on the overlays that differ from the previous view's
	overlaySerial uint64        // changes with the overlays
	logDriver     *swarm.Driver // the swarm's default, or nil
	isDrill       bool

	hasEdge   bool // without the edge, no label defines a route
	readiness readiness.Cache
}

// meshView is the routing mesh in a view. Its serial changes whenever the mesh does.
type meshView struct {
	serial  uint64
	ingress *network.Ingress
	encoded func() ([]byte, error) // encodes ingress, once
	deltas  *deltaCache
}

func newMeshView(serial uint64, ingress *network.Ingress) meshView {
	return meshView{
		serial:  serial,
		ingress: ingress,
		encoded: sync.OnceValues(func() ([]byte, error) { return store.Marshal(ingress) }),
		deltas:  &deltaCache{},
	}
}

// deltaCache holds the encoded changes that lead to one state of the mesh or of an overlay network, so that sessions at
// the same serial share the work.
type deltaCache struct {
	mu       sync.Mutex
	bySerial map[uint64][]byte
}

// get returns the change since a serial. It calls encode only if no session has asked for that change yet.
func (c *deltaCache) get(serial uint64, encode func() ([]byte, error)) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if b, ok := c.bySerial[serial]; ok {
		return b, nil
	}

	b, err := encode()
	if err != nil {
		return nil, err
	}

	if c.bySerial == nil {
		c.bySerial = map[uint64][]byte{}
	}
	c.bySerial[serial] = b
	return b, nil
}

// runViews publishes a new view whenever the store changes.
func (s *Server) runViews(ctx context.Context) error {
	w, snap := s.cfg.Store.Watch()
	defer w.Close()

	d := newDeriver(snap, s.cfg.DataPathPort)
	v, err := s.buildView(nil, d, snap, snap.Index(), dirtyNetworks{all: true, routes: true})
	if err != nil {
		return err
	}

	s.publishView(v, nil)

	var pacer viewPacer
	for {
		select {
		case <-w.Ready():
		case <-wait.Tick(time.Second): // the list of managers may change without a record
		case <-s.refreshView:
		case <-ctx.Done():
			return nil
		}

		began := time.Now()

		// The order matters. Reading the index first ensures that Take returns all events up to it. Taking the
		// snapshot last ensures that it covers those events. Anything newer in it is reported again by later events.
		version := s.cfg.Store.Index()
		events, last := w.Take()
		version = max(version, last)
		snap := s.cfg.Store.Snapshot()
		if slices.ContainsFunc(events, func(e store.Event) bool { return e.Reset }) {
			// Anything may have changed, and the version may be lower. Agents start over with a complete frame.
			s.cancelSessions(errReset)
			d = newDeriver(snap, s.cfg.DataPathPort)
			v, err = s.buildView(v, d, snap, last, dirtyNetworks{all: true, routes: true})
			if err != nil {
				return err
			}

			s.publishView(v, nil)
			continue
		}

		d.trackMembers(events)
		changed, oldOverlays := networksDirtiedBy(events, snap), v.overlays
		v, err = s.buildView(v, d, snap, version, changed)
		if err != nil {
			return err
		}

		s.publishView(v, events)
		gap := pacer.pause(time.Now(), viewCost{
			took:           time.Since(began),
			frames:         s.changesSent.Swap(0),
			overlayEntries: v.overlays.countChangedEntries(oldOverlays, changed),
		})
		if len(events) == 0 {
			continue
		}

		if wait.Sleep(ctx, gap) != nil {
			return nil
		}
	}
}

// buildView builds the view of snap. It derives the changed networks again and reuses the rest from old, which may be
// nil.
func (s *Server) buildView(
	old *view,
	d *deriver,
	snap *store.Snapshot,
	version uint64,
	changed dirtyNetworks,
) (*view, error) {
	v := &view{
		snap:     snap,
		version:  version,
		period:   heartbeatPeriod(snap),
		managers: slices.Clone(s.cfg.Managers()),
		overlays: overlaySet{},

		hasEdge: snap.Edge() != nil,
	}
	if sw := snap.Swarm(); sw != nil {
		v.epoch, v.isDrill = sw.Epoch, sw.IsDrill()
		if d := sw.Spec.TaskDefaults; cluster.CheckTaskDefaultsSupported(d) == nil {
			v.logDriver = d.LogDriver
		}
	}

	slices.SortFunc(v.managers, func(a, b swarm.Peer) int {
		if a.NodeID != b.NodeID {
			return strings.Compare(a.NodeID, b.NodeID)
		}

		return strings.Compare(a.Addr, b.Addr)
	})

	if old != nil {
		v.mesh = old.mesh
		v.edge = old.edge
		v.volumes = old.volumes
		v.images = old.images
		v.overlays = old.overlays
		v.overlaySerial = old.overlaySerial
	}

	v.volumes = nextVolumes(v.volumes, snap, changed.all || changed.volumes)
	if changed.all || changed.images {
		v.images = nextImages(v.images, snap)
	}

	v.overlays, v.overlayNodes = nextOverlays(v.overlays, d.deriveOverlays(snap, changed), changed, v.overlaySerial+1)
	if len(v.overlayNodes) > 0 {
		v.overlaySerial++
	}

	changed.all = d.updateMesh(snap, changed)
	if changed.all || changed.concernsEdge() {
		v.edge = nextEdge(v.edge, snap, d.mesh.Backends, changed)
	}

	var err error
	v.mesh, err = nextMesh(v.mesh, d.mesh.Ingress)
	return v, err
}

// withTaskDefaults returns the task as its node should run it. The defaults are not stored in the task, where they
// would make it differ from its service.
func (v *view) withTaskDefaults(t *cluster.Task) *cluster.Task {
	if p := v.snap.Preview(t.PreviewStack()); p != nil {
		t = preview.ForNode(p, t)
	}

	if t.Hostname != "" { // in the template, nodes of every version apply it
		t = cluster.ShallowCopy(t)
		t.Spec.ContainerSpec = new(*t.Spec.ContainerSpec)
		t.Spec.ContainerSpec.Hostname = t.Hostname
	}

	if t.IsProbe {
		t = cluster.ShallowCopy(t)
		t.Spec, t.KeepsData = t.ProbeSpec(), false
	}

	if v.isDrill {
		return drill.Confine(t)
	}
	if v.logDriver == nil || t.Spec.LogDriver != nil {
		return t
	}

	t = cluster.ShallowCopy(t)
	t.Spec.LogDriver = v.logDriver
	return t
}

// nextMesh returns the view of ingress, or old if the mesh is unchanged.
func nextMesh(old meshView, ingress *network.Ingress) (meshView, error) {
	if old.serial != 0 && old.ingress == ingress {
		return old, nil
	}

	m := newMeshView(old.serial+1, ingress)
	if old.ingress != nil && ingress != nil {
		delta, err := m.deltaSince(old)
		if delta == nil {
			old.ingress = ingress // equal, and the next comparison is one of pointers
			return old, err
		}
	}

	return m, nil
}

// fullUpdate returns a message that carries the whole mesh.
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

// updateSince returns the message that brings an agent from prev to m, or nil if they are equal.
func (m *meshView) updateSince(prev meshView) (*protocol.Mesh, error) {
	switch {
	case prev.serial == m.serial:
		return nil, nil
	case prev.ingress == nil || m.ingress == nil:
		return m.fullUpdate()
	}

	delta, err := m.deltaSince(prev)
	if delta == nil {
		return nil, err
	}
	return &protocol.Mesh{Delta: delta}, nil
}

// deltaSince returns the encoded change from prev to m, or nil if they are equal.
func (m *meshView) deltaSince(prev meshView) ([]byte, error) {
	return m.deltas.get(prev.serial, func() ([]byte, error) {
		d := network.Diff(prev.ingress, m.ingress)
		if d == nil {
			return nil, nil
		}

		b, err := store.Marshal(d)
		if err != nil {
			return nil, fmt.Errorf("encoding a change of the routing mesh: %w", err)
		}
		return b, nil
	})
}

// publishView makes v current, marks the tasks that events changed as dirty, and wakes the affected sessions.
func (s *Server) publishView(v *view, events []store.Event) {
	var removed []*session
	s.mu.Lock()
	old := s.view
	v.outdated = make(chan struct{})
	if old != nil && old.version == v.version {
		v.outdated = old.outdated
	} else if old != nil {
		close(old.outdated)
	}

	s.view = v
	close(s.viewChanged)
	s.viewChanged = make(chan struct{})

	s.notifyReadinessLocked(old, v, events)
	for _, e := range events {
		s.notifyPortListsLocked(v.snap, e)
		switch e.Kind {
		case cluster.KindTask:
			if isStatusOnly(e) {
				continue // the node reported it itself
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
		case cluster.KindCredentials, cluster.KindRegistryLogin, cluster.KindService:
			for _, id := range servicesWithOtherLogins(v.snap, e) {
				for t := range v.snap.AllTasksOf(id) {
					if sess := s.sessions[t.NodeID]; sess != nil && usesFiles(t) {
						sess.markDirtyLocked(t.ID)
					}
				}
			}
		case cluster.KindNode:
			if sess := s.sessions[e.ID]; sess != nil && e.New == nil {
				removed = append(removed, sess)
			}

			if sess := s.sessions[e.ID]; sess != nil && e.New != nil {
				for t := range v.snap.TasksByNode(e.ID) {
					sess.markDirtyLocked(t.ID) // see withoutProvisionalStop
				}
			}
		}
	}

	affectsAll := old == nil || old.mesh.serial != v.mesh.serial || old.period != v.period ||
		!slices.Equal(old.managers, v.managers)
	if affectsAll {
		for _, sess := range s.sessions {
			sess.notify()
		}
	} else {
		for _, node := range v.overlayNodes {
			if sess := s.sessions[node]; sess != nil {
				sess.notify()
			}
		}

		s.notifyEdgesLocked(old.edge, v.edge)
		s.notifyVolumesLocked(old.volumes, v.volumes)
		s.notifyImagesLocked(old.images, v.images)
	}
	s.mu.Unlock()

	for _, sess := range removed {
		sess.cancel(errRemoved)
	}
}

// isStatusOnly reports whether a task event leaves the node's assignments unchanged.
func isStatusOnly(e store.Event) bool {
	before, existed := e.Old.(*cluster.Task)
	after, exists := e.New.(*cluster.Task)
	return existed && exists && before.Version == after.Version &&
		isAssigned(before) == isAssigned(after) && usesFiles(before) == usesFiles(after)
}

// waitView waits until the current view has reached version.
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

		wait.Wake(s.refreshView)

		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
