package status

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// DescribeBrokenTunnel returns the names of the two nodes of n's broken tunnel, or "" if it has none. Both nodes give
// the same text.
func DescribeBrokenTunnel(snap Evidence, n *cluster.Node) string {
	peer, ok := snap.Node(n.BrokenTunnel.Peer)
	if !ok {
		return ""
	}

	a, b := n.Description.Hostname, peer.Description.Hostname
	return fmt.Sprintf("between %s and %s", min(a, b), max(a, b))
}

// judgeTunnels finds fault with a sound service whose traffic may have to pass a broken tunnel.
func (a *assessor) judgeTunnels() {
	if a.Verdict.Health != shoalapi.HealthOK {
		return
	}

	for _, slot := range a.Slots {
		t := slot.FindRunning(a.snap)
		if t == nil {
			continue
		}

		n, ok := a.snap.Node(t.NodeID)
		if !ok {
			continue
		}

		if pair := DescribeBrokenTunnel(a.snap, n); pair != "" && a.needsTunnel(t, n.BrokenTunnel.Peer) {
			a.setProblem(shoalapi.HealthDegraded, shoalapi.StateDegraded, RuleTunnel, "loses traffic "+pair)
			a.Verdict.Cause = "their tunnel is broken; see 'shoal swarm health'"
			return
		}
	}
}

// needsTunnel reports whether a task shares a network with another node. All nodes are on the routing mesh.
func (a *assessor) needsTunnel(t *cluster.Task, nodeID string) bool {
	isShared := func(own swarm.NetworkAttachment) bool {
		isSame := func(other swarm.NetworkAttachment) bool { return other.Network.ID == own.Network.ID }
		for other := range a.snap.TasksByNode(nodeID) {
			if !other.Ended() && slices.ContainsFunc(other.NetworksAttachments, isSame) {
				return true
			}
		}

		mesh, ok := a.snap.IngressNetwork()
		return ok && mesh.ID == own.Network.ID
	}
	return slices.ContainsFunc(t.NetworksAttachments, isShared)
}
