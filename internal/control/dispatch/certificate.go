package dispatch

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// spreadPerNode is how much each node adds to the window over which renewals are spread. Signing 200 certificates
	// a second takes one percent of a core.
	spreadPerNode = 5 * time.Millisecond
	minSpread     = 200 * time.Millisecond
	maxSpread     = time.Minute
)

// certificateStatus returns the certificate part of a heartbeat response. In a root rotation the managers renew
// first, so that a worker always connects to a manager that has already done so.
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

// managersRotated reports whether all ready managers have certificates from the swarm's desired issuer.
func (s *Server) managersRotated(snap *store.Snapshot, sw *cluster.Swarm) bool {
	for _, p := range s.cfg.Managers() {
		n, ok := store.Get[*cluster.Node](snap, p.NodeID)
		if ok && n.Status.State == swarm.NodeStateReady && !n.HasCurrentIssuer(sw) {
			return false
		}
	}
	return true
}

// renewalSpread returns the window over which nodes spread their renewals. It estimates the swarm's size by assuming
// that every manager has as many sessions as this one.
func (s *Server) renewalSpread() time.Duration {
	s.mu.Lock()
	n := len(s.sessions)
	s.mu.Unlock()
	return min(max(minSpread, time.Duration(n*len(s.cfg.Managers()))*spreadPerNode), maxSpread)
}
