// Package network derives what a node's kernel shall hold, as data, from the swarm's records. It is pure: it touches
// no kernel and no store.
//
// It decides which tasks receive traffic and where each address lives. Package overlay (tunnels, namespaces, routes)
// and package balance (the load balancer) bring a kernel to it; package fake keeps it in memory. It never imports
// them.
package network

import (
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// Desired is everything that a node's kernel shall hold. It is a function of the node and the state version; all
// slices are sorted, so that equal states are equal values.
type Desired struct {
	// Version is the store version that it was derived from.
	Version uint64
	// Self is the ID of the node that it is for.
	Self string
	// Ingress is the routing mesh; nil while the swarm has none.
	Ingress *Ingress `json:",omitempty"`
	// Overlays are the swarm's networks that a task of this node is on, by ID.
	Overlays []*Overlay `json:",omitempty"`
}

// OnMesh is where the node is among those of the routing mesh; -1 if it is not on it yet, or there is none.
func (d Desired) OnMesh() int {
	if d.Ingress == nil {
		return -1
	}
	return slices.IndexFunc(d.Ingress.Nodes, func(n Node) bool { return n.ID == d.Self })
}

// Ingress is the routing mesh: an address for each task that publishes a port, a route to each, and a load balancer on
// every node.
type Ingress struct {
	Subnet netip.Prefix
	// Subnet6 has an address of IPv6 for each of Subnet, see [Ingress.IPv6]; zero: there is none.
	Subnet6 netip.Prefix `json:"Subnet6,omitzero"`
	// VNI is the VXLAN network identifier of the tunnels that carry it.
	VNI uint32
	// Port is the UDP port of the tunnels.
	Port uint16
	// Encrypted says that the tunnels go through WireGuard, so that nodes send each other nothing of it in plain text.
	Encrypted bool `json:",omitempty"`
	// Nodes are all nodes that can be reached, the node itself among them, by ID.
	Nodes []Node
	// Own are the nodes' own addresses of either family beside their Underlay, by address: as clients they have any of them.
	Own []netip.Addr `json:",omitempty"`
	// Endpoints are the addresses of all tasks that are assigned to a node and have not ended, by address.
	Endpoints []Endpoint
	// Ports are the published ports, by protocol and number.
	Ports []Port
}

// Node is a node on the routing mesh.
type Node struct {
	ID       string
	Index    uint16     // its conntrack zone and mark, see cluster.Node.Index
	Underlay netip.Addr // where tunnels to it go
	Addr     netip.Addr // its address on the mesh
	Six      bool       `json:",omitempty"` // its host has IPv6
	// Seal is how an encrypted mesh reaches it; zero on others.
	Seal Seal `json:"Seal,omitzero"`
}

// Peer is the node as tunnels reach it.
func (n Node) Peer() Peer { return Peer{n.ID, n.Underlay, n.Seal} }

// Endpoint is a task's address on the mesh or on another network of the swarm.
type Endpoint struct {
	Addr   netip.Addr
	Addr6  netip.Addr `json:",omitzero"` // of IPv6, on a network that has it; its link address is that of Addr
	NodeID string
}

// String implements [fmt.Stringer].
func (e Endpoint) String() string {
	if e.Addr6.IsValid() {
		return e.Addr.String() + " and " + e.Addr6.String() + " on " + e.NodeID
	}
	return e.Addr.String() + " on " + e.NodeID
}

// Port is a published port.
type Port struct {
	Protocol  string // "tcp", "udp" or "sctp"
	Published uint16
	// Backends are the tasks that take new connections, by address. With none, connections are reset.
	Backends []Backend
	// Publishing is how the service wants connections to be led; nil is as usual.
	Publishing *cluster.Publishing `json:",omitempty"`
}

// Equal says whether the two are the same.
func (p Port) Equal(q Port) bool {
	return p.key() == q.key() && slices.Equal(p.Backends, q.Backends) && p.Publishing.Equal(q.Publishing)
}

// Backend is a task's port.
type Backend struct {
	Addr netip.Addr
	Port uint16
}
