package network

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// minSharedMTU limits how far one node's uplink lowers the MTU of all others. No VPN has less, since IPv6 needs it.
const minSharedMTU = 1280

// SharedMTU returns the smallest MTU among the nodes' uplinks, to which every node fits its tunnels, or 0 if none is
// known. i may be nil.
func (i *Ingress) SharedMTU() (shared int) {
	if i == nil {
		return 0
	}

	for _, n := range i.Nodes {
		if n.MTU > 0 && (shared == 0 || n.MTU < shared) {
			shared = max(n.MTU, minSharedMTU)
		}
	}
	return shared
}

// IsBehindNAT reports whether other nodes must wait for n to call them.
func (n Node) IsBehindNAT() bool { return n.NAT.Outer.IsValid() }

// SharesRouterWith reports whether two nodes are behind one public address, and so may reach each other's own.
func (n Node) SharesRouterWith(o Node) bool {
	return n.IsBehindNAT() && n.NAT.Outer == o.NAT.Outer && n.NAT.Inner != o.NAT.Inner
}

// canRelay reports whether a node may forward for others. It sees their plain text, so it must be a manager. Its
// kernel goes on forwarding while its daemon is stopped.
func canRelay(n *cluster.Node) bool {
	return n.Spec.Role == swarm.NodeRoleManager && !n.IsBehindNAT() && n.Status.State != swarm.NodeStateDown &&
		n.Encryption.Available()
}

// Relays holds the nodes that forward for others, in the order of preference.
type Relays []Node

// Relays returns the mesh's relays, by their indexes.
func (i *Ingress) Relays() (relays Relays) {
	for _, n := range i.Nodes {
		if n.IsRelay {
			relays = append(relays, n)
		}
	}

	slices.SortFunc(relays, func(a, b Node) int { return cmp.Compare(a.Index, b.Index) })
	return relays
}

// Between returns the ID of the relay between two nodes: the first that answers both, or else the first. It is "" if
// they need none, or there is none.
//
// Both nodes must come to the same result, since WireGuard accepts a source only from the peer that leads to it.
func (r Relays) Between(a, b Node) string {
	areNeighbors := a.SharesRouterWith(b) && a.NAT.Reaches.Has(b.ID) && b.NAT.Reaches.Has(a.ID)
	if !a.IsBehindNAT() || !b.IsBehindNAT() || areNeighbors || len(r) == 0 {
		return ""
	}

	answersBoth := func(relay Node) bool { return a.NAT.Reaches.Has(relay.ID) && b.NAT.Reaches.Has(relay.ID) }
	return r[max(slices.IndexFunc(r, answersBoth), 0)].ID
}

// FindNode returns the node with this ID, or the zero value. i may be nil.
func (i *Ingress) FindNode(id string) Node {
	if i == nil {
		return Node{}
	}

	at, found := slices.BinarySearchFunc(i.Nodes, id, func(n Node, id string) int { return cmp.Compare(n.ID, id) })
	if !found {
		return Node{}
	}
	return i.Nodes[at]
}
