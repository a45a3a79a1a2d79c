package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// Uplink describes how a node's tunnels leave its host.
type Uplink struct {
	// MTU is that of the interface which carries them, in bytes, or 0 if unknown.
	MTU int `json:",omitempty"`
	// NAT is zero unless the node is behind NAT.
	NAT NAT `json:"NAT,omitzero"`
}

// NAT describes a worker that calls other nodes through a router, and that they cannot call.
type NAT struct {
	// Inner is the host's own address. Nodes behind different routers may have the same.
	Inner netip.Addr `json:"Inner,omitzero"`
	// Outer is the router's address, as the node's manager sees it.
	Outer netip.Addr `json:"Outer,omitzero"`
	// Reaches holds the relays, and the nodes behind the same router, that answer the node's packets.
	Reaches NodeSet `json:",omitempty"`
}

// IsBehindNAT reports whether other nodes cannot call the node.
func (n *Node) IsBehindNAT() bool { return n.Uplink.NAT.Outer.IsValid() }

// NodeSet is a small set of node IDs that compares with ==.
type NodeSet string

// MaxNodeSet is the number of IDs that a [NodeSet] holds.
const MaxNodeSet = 40

// NewNodeSet returns the set of the first [MaxNodeSet] IDs.
func NewNodeSet(ids ...string) NodeSet {
	return NodeSet(strings.Join(slices.Sorted(slices.Values(ids[:min(len(ids), MaxNodeSet)])), " "))
}

// IDs returns the set's members.
func (s NodeSet) IDs() []string { return strings.Fields(string(s)) }

// Has reports whether the set holds an ID.
func (s NodeSet) Has(id string) bool { return slices.Contains(s.IDs(), id) }

// carrierRange holds the addresses behind carriers' NAT (RFC 6598), which VPNs use too.
var carrierRange = netip.MustParsePrefix("100.64.0.0/10")

// IsPrivate reports whether an address has a meaning only within its own network or VPN.
func IsPrivate(a netip.Addr) bool {
	return a.IsPrivate() || !a.IsGlobalUnicast() || carrierRange.Contains(a.Unmap())
}
