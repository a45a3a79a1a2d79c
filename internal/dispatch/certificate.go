package dispatch

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/store"
)

const (
	// spreadPerNode is the time that a node adds to that over which nodes spread: 200 certificates a second are one percent
	// of a core.
	spreadPerNode = 5 * time.Millisecond
	minSpread     = 200 * time.Millisecond
	maxSpread     = time.Minute
)

// certificateStatus is what a node's heartbeat is answered about its certificate. When the root changes it is the managers' turn
// first: who connects to a manager then meets one that has done it.
func (s *Server) certificateStatus(snap *store.Snapshot, node *cluster.Node) *protocol.Certificate {
	sw := snap.Swarm()
	if sw == nil {
		return nil
	}

	c := &protocol.Certificate{Have: protocol.TLSDigest(node.Description.TLSInfo), Spread: s.renewalSpread()}
	if node.Spec.Role == swarm.NodeRoleManager || s.managersRotated(snap, sw) {
		c.Want = protocol.TLSDigest(sw.TLSInfo)
	}

	return c
}

// managersRotated says whether the managers that are there have certificates of the issuer that the swarm's are to be of.
func (s *Server) managersRotated(snap *store.Snapshot, sw *cluster.Swarm) bool {
	for _, p := range s.cfg.Managers() {
		n, ok := store.Get[*cluster.Node](snap, p.NodeID)
		if ok && n.Status.State == swarm.NodeStateReady && !n.HasIssuer(sw) {
			return false
		}
	}
	return true
}

// renewalSpread supposes that the other managers have as many sessions as this one.
func (s *Server) renewalSpread() time.Duration {
	s.mu.Lock()
	n := len(s.sessions)
	s.mu.Unlock()
	return min(max(minSpread, time.Duration(n*len(s.cfg.Managers()))*spreadPerNode), maxSpread)
}
