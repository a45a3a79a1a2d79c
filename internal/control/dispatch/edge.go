package dispatch

import (
	"reflect"
	"sync"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

// edgeView is the edge in a view. It is zero while the edge is disabled.
type edgeView struct {
	table  routes.Table
	config *httproute.Config // keeps its pointer while it is unchanged
	nodes  map[string]bool   // the nodes that serve, and thus may have the certificates' keys

	// older returns config for the nodes below Level4, always with the same pointer.
	older func() *httproute.Config
}

// nextEdge derives the edge from snap. It reuses the table of old unless rebuild is set.
func nextEdge(old edgeView, snap *store.Snapshot, in network.Input, rebuild bool) edgeView {
	settings := snap.Edge()
	if settings == nil {
		return edgeView{}
	}

	next := edgeView{table: old.table, nodes: map[string]bool{}}
	if rebuild || old.config == nil {
		next.table = routes.Build(snap)
	}

	next.config = next.table.Config(snap, network.DeriveBackends(in))
	routes.DescribeBackends(next.config, old.config, snap)
	next.older = sync.OnceValue(next.config.WithoutExtensions)
	if reflect.DeepEqual(next.config, old.config) {
		next.config, next.older = old.config, old.older
	}

	for n := range store.List[*cluster.Node](snap) {
		if settings.Spec.RunsOn(n) {
			next.nodes[n.ID] = true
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
	if config != nil && sess.level < cluster.Level4 { // the node's record may predate a downgrade
		config = v.edge.older()
	}

	if config != sess.edge {
		f.Edge = config
		f.EdgeGone = config == nil
		sess.edge = config
	}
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
