package dispatch

import (
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/link/protocol"
)

// edgeView is the edge in a view. It is zero while the edge is disabled.
type edgeView struct {
	table  routes.Table
	config *httproute.Config // keeps its pointer while it is unchanged
	nodes  map[string]bool   // the nodes that serve, and thus may have the certificates' keys
	from   reach.Sources
}

// nextEdge derives the edge from snap, and reuses all of old that has not changed. backends holds the addresses of the
// tasks that take new connections, by service ID.
func nextEdge(old edgeView, snap *store.Snapshot, backends map[string][]netip.Addr, changed dirtyNetworks) edgeView {
	settings := snap.Edge()
	if settings == nil {
		return edgeView{}
	}

	next := old
	next.from = settings.Spec.From
	isOutdated := old.config == nil || changed.routes
	if isOutdated {
		next.table = routes.Build(snap)
	}

	switch {
	case old.config == nil:
		next.config = next.table.Config(snap, routes.Backends{Addrs: backends})
	case isOutdated:
		next.config = next.table.Config(snap, routes.Backends{Addrs: backends, Known: old.config.Tasks})
	default:
		next.config = routes.UpdateBackends(old.config, snap, backends, changed.services)
		if changed.edge {
			next.config = next.table.WithCertificates(next.config, snap)
		}
	}

	if isOutdated || changed.visitors {
		next.config = withVisitors(next.config, snap)
	}

	// Sharing what is unchanged spares each session from comparing it.
	if old.config != nil {
		next.config, _ = httproute.Diff(old.config, next.config).Apply(old.config) // a change fits its own origin
	}

	if isOutdated || changed.nodes || changed.all {
		next.nodes = map[string]bool{}
		for n := range store.List[*cluster.Node](snap) {
			if settings.Spec.Selects(n) {
				next.nodes[n.ID] = true
			}
		}
	}

	return next
}

// configFor returns a node's configuration, or nil if it does not serve the edge.
func (v edgeView) configFor(node string) *httproute.Config {
	if !v.nodes[node] {
		return nil
	}
	return v.config
}

// addEdgeChange adds any change of the node's edge to f and marks it as sent.
func (sess *session) addEdgeChange(v *view, f *protocol.Frame) {
	config := v.edge.configFor(sess.node)

	switch {
	case config == sess.edge:
	case config == nil:
		f.EdgeGone = true
	case sess.edge == nil:
		f.Edge = config
	default:
		f.EdgeChange = httproute.Diff(sess.edge, config)
	}
	sess.edge = config
}

// notifyEdgesLocked wakes the sessions of the nodes whose edge has changed. The caller must hold s.mu.
func (s *Server) notifyEdgesLocked(old, next edgeView) {
	for _, nodes := range []map[string]bool{old.nodes, next.nodes} {
		for node := range nodes {
			if sess := s.sessions[node]; sess != nil && old.configFor(node) != next.configFor(node) {
				sess.notify()
			}
		}
	}
}
