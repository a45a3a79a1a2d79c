package overlay

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/wireguard"
)

// natWays says how this host reaches the nodes behind NAT. It is zero in a swarm that has none.
//
//   - A node behind NAT calls all nodes that are not, and keeps its router's mappings alive with pulses. They answer
//     wherever it has called from.
//   - Two such nodes list each other's address under their relay's key, which forwards inside its WireGuard namespace.
//   - Neighbors, which share a router, are also each other's peers, with a trial address. Once both have reported
//     answers from that, their own addresses move there too.
type natWays struct {
	self    network.Node
	byNode  map[string]natWay // for each other node behind NAT, by ID
	relays  network.Relays
	relayed []netip.Addr // the WireGuard addresses between which this host forwards
}

// natWay is the way to one node behind NAT.
type natWay struct {
	via   string     // the relay's ID, if any
	inner netip.Addr // the address of a neighbor
}

// trialSubnet is the part of wireGuardSubnet that has the trial addresses. No relay leads to them.
var trialSubnet = netip.MustParsePrefix("10.1.0.0/16")

func trialAddr(p network.Peer) netip.Addr {
	return network.MapToSubnet(wireGuardAddr(p), trialSubnet, trialSubnet)
}

func planWays(d network.Desired) natWays {
	if d.Ingress == nil || !slices.ContainsFunc(d.Ingress.Nodes, network.Node.IsBehindNAT) {
		return natWays{}
	}

	w := natWays{self: d.Ingress.FindNode(d.Self), byNode: map[string]natWay{}, relays: d.Ingress.Relays()}
	for _, n := range d.Ingress.Nodes {
		if !n.IsBehindNAT() || n.ID == d.Self {
			continue
		}

		way := natWay{via: w.relays.Between(w.self, n)}
		if w.self.SharesRouterWith(n) {
			way.inner = n.NAT.Inner
		}

		w.byNode[n.ID] = way
		if w.self.IsRelay && n.WireGuard.Key != "" {
			w.relayed = append(w.relayed, wireGuardAddr(n.Peer()))
		}
	}

	return w
}

func (w natWays) equal(o natWays) bool {
	return w.self == o.self && maps.Equal(w.byNode, o.byNode) && slices.Equal(w.relays, o.relays)
}

// trialAddrs returns the host's trial address, if it needs one.
func (w natWays) trialAddrs() []netip.Prefix {
	if !w.self.IsBehindNAT() {
		return nil
	}
	return []netip.Prefix{netip.PrefixFrom(trialAddr(w.self.Peer()), trialSubnet.Bits())}
}

// wireGuardPeers returns the entries of the host's WireGuard interface.
func (w natWays) wireGuardPeers(self network.Peer, peers []network.Peer) (entries []wireguard.Peer) {
	addrs := make(map[string][]netip.Addr, len(peers)) // by the ID of the node that they are sent to
	for _, p := range peers {
		next := cmp.Or(w.byNode[p.NodeID].via, p.NodeID)
		addrs[next] = append(addrs[next], wireGuardAddr(p))
	}

	for _, p := range peers {
		entry := wireguard.Peer{Public: p.WireGuard.Key, Addrs: addrs[p.NodeID]}
		switch way, isBehindNAT := w.byNode[p.NodeID]; {
		case !isBehindNAT:
			entry.Endpoint, entry.CannotCall = netip.AddrPortFrom(p.Underlay, p.WireGuard.Port), w.self.IsBehindNAT()
		case way.inner.IsValid():
			entry.Endpoint = netip.AddrPortFrom(way.inner, p.WireGuard.Port)
			entry.Addrs = append(entry.Addrs, trialAddr(p))
		}

		if p.NodeID != self.NodeID && len(entry.Addrs) > 0 {
			entries = append(entries, entry)
		}
	}

	return entries
}

// pulseTargets returns the peers that a host behind NAT must call, with the neighbors last.
func (w natWays) pulseTargets(peers []network.Peer) []pulseTarget {
	if !w.self.IsBehindNAT() {
		return nil
	}

	var outside, neighbors []pulseTarget
	for _, p := range peers {
		switch way, isBehindNAT := w.byNode[p.NodeID]; {
		case way.inner.IsValid():
			neighbors = append(neighbors, pulseTarget{p.NodeID, trialAddr(p), true})
		case !isBehindNAT && p.NodeID != w.self.ID:
			isRelay := slices.ContainsFunc(w.relays, func(n network.Node) bool { return n.ID == p.NodeID })
			outside = append(outside, pulseTarget{p.NodeID, wireGuardAddr(p), isRelay})
		}
	}

	return append(outside, neighbors...)
}
