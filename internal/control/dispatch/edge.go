package dispatch

import (
	"reflect"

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
	older  *httproute.Config // config for the nodes below Level4; nil until one needs it
	// nodes holds the configurations of the nodes that serve, and thus may have the certificates' keys.
	nodes map[string]*httproute.Config
}

// nextEdge derives the edge from snap. It reuses the table of old unless rebuild is set.
func nextEdge(old edgeView, snap *store.Snapshot, in network.Input, rebuild bool) edgeView {
	settings := snap.Edge()
	if settings == nil {
		return edgeView{}
	}

	next := edgeView{table: old.table, nodes: map[string]*httproute.Config{}}
	if rebuild || old.config == nil {
		next.table = routes.Build(snap)
	}

	next.config = next.table.Config(snap, network.DeriveBackends(in))
	if reflect.DeepEqual(next.config, old.config) {
		next.config, next.older = old.config, old.older
	}

	for n := range store.List[*cluster.Node](snap) {
		switch {
		case !settings.Spec.RunsOn(n):
		case n.FeatureLevel() >= cluster.Level4:
			next.nodes[n.ID] = next.config
		default:
			if next.older == nil {
				next.older = next.config.WithoutExtensions()
			}
			next.nodes[n.ID] = next.older
		}
	}

	return next
}

// configFor returns a node's configuration, or nil if it does not serve the edge.
func (v edgeView) configFor(node string) *httproute.Config { return v.nodes[node] }

// addEdgeChange adds any change of the node's edge to f and marks it as sent.
func (sess *session) addEdgeChange(v *view, f *protocol.Frame) {
	if config := v.edge.configFor(sess.node); config != sess.edge {
		f.Edge = config
		f.EdgeGone = config == nil
		sess.edge = config
	}
}

// notifyEdgesLocked wakes the sessions of the nodes whose edge has changed. The caller must hold s.mu.
func (s *Server) notifyEdgesLocked(old, next edgeView) {
	for _, nodes := range []map[string]*httproute.Config{old.nodes, next.nodes} {
		for node := range nodes {
			if sess := s.sessions[node]; sess != nil && old.configFor(node) != next.configFor(node) {
				sess.notify()
			}
		}
	}
}
