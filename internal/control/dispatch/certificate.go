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

	issuer := s.issuerOf(snap, sw)
	c := &protocol.Certificate{Have: issuer.digest, Spread: s.renewalSpread(issuer.managers)}
	if !node.HasCurrentIssuer(sw) || node.Description.TLSInfo.TrustRoot != sw.TLSInfo.TrustRoot {
		c.Have = protocol.TLSDigest(node.Description.TLSInfo)
	}
	if node.Spec.Role == swarm.NodeRoleManager || issuer.managersRotated {
		c.Want = issuer.digest
	}

	return c
}

// issuerStatus is the part of a certificate's status that is the same for all nodes.
type issuerStatus struct {
	index           uint64 // of the store
	digest          []byte
	managers        int
	managersRotated bool
}

// issuerOf computes the status once for each index. While workers wait it does so each time, since the manager that
// they wait for may leave without a write.
func (s *Server) issuerOf(snap *store.Snapshot, sw *cluster.Swarm) *issuerStatus {
	if last := s.issuer.Load(); last != nil && last.index == snap.Index() && last.managersRotated {
		return last
	}

	managers := s.cfg.Managers()
	status := &issuerStatus{snap.Index(), protocol.TLSDigest(sw.TLSInfo), len(managers), haveRotated(snap, sw, managers)}
	s.issuer.Store(status)
	return status
}

// haveRotated reports whether all ready managers have certificates from the swarm's desired issuer.
func haveRotated(snap *store.Snapshot, sw *cluster.Swarm, managers []swarm.Peer) bool {
	for _, p := range managers {
		n, ok := store.Get[*cluster.Node](snap, p.NodeID)
		if ok && n.Status.State == swarm.NodeStateReady && !n.HasCurrentIssuer(sw) {
			return false
		}
	}
	return true
}

// renewalSpread returns the window over which nodes spread their renewals. It estimates the swarm's size by assuming
// that every manager has as many sessions as this one.
func (s *Server) renewalSpread(managers int) time.Duration {
	s.mu.Lock()
	n := len(s.sessions)
	s.mu.Unlock()
	return min(max(minSpread, time.Duration(n*managers)*spreadPerNode), maxSpread)
}
