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

// tunnelAdvice follows the problem that [describeLostTraffic] returns.
const tunnelAdvice = "their tunnel is broken; see 'shoal swarm health'"

// judgeTunnels finds fault with a sound service whose traffic may have to pass a broken tunnel.
func (a *assessor) judgeTunnels() {
	if lost := describeLostTraffic(a.snap, a.Slots); lost != "" && a.Verdict.Health == shoalapi.HealthOK {
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateDegraded, RuleTunnel, lost)
		a.Verdict.Cause = tunnelAdvice
	}
}

// describeLostTraffic returns the problem of a service with a running task that needs a broken tunnel, or "".
func describeLostTraffic(snap Evidence, slots []Slot) string {
	for _, slot := range slots {
		t := slot.FindRunning(snap)
		if t == nil {
			continue
		}

		n, ok := snap.Node(t.NodeID)
		if !ok || n.BrokenTunnel.Peer == "" {
			continue
		}

		if pair := DescribeBrokenTunnel(snap, n); pair != "" && needsTunnel(snap, t, n.BrokenTunnel.Peer) {
			return "loses traffic " + pair
		}
	}
	return ""
}

// needsTunnel reports whether a task shares a network with another node. All nodes are on the routing mesh.
func needsTunnel(snap Evidence, t *cluster.Task, nodeID string) bool {
	isShared := func(own swarm.NetworkAttachment) bool {
		isSame := func(other swarm.NetworkAttachment) bool { return other.Network.ID == own.Network.ID }
		for other := range snap.TasksByNode(nodeID) {
			if !other.Ended() && slices.ContainsFunc(other.NetworksAttachments, isSame) {
				return true
			}
		}

		mesh, ok := snap.IngressNetwork()
		return ok && mesh.ID == own.Network.ID
	}
	return slices.ContainsFunc(t.NetworksAttachments, isShared)
}
