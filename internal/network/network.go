// Package network derives a node's desired network state from the swarm's records. It is pure: it touches neither the
// kernel nor the store.
//
// It decides which tasks receive traffic and which node has each address. Packages overlay (tunnels, namespaces,
// routes) and balance (the load balancer) program that state into the kernel, and package fake keeps it in memory.
// This package imports none of them.
package network

import (
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// Desired is the desired network state of one node. It depends only on the node and the store version. All slices are
// sorted, so that equal states compare equal.
type Desired struct {
	// Version is the store version that it was derived from.
	Version uint64
	// Self is the node's ID.
	Self string
	// Ingress is the routing mesh, or nil if the swarm has none.
	Ingress *Ingress `json:",omitempty"`
	// Overlays are the overlay networks on which the node has a task, sorted by ID.
	Overlays []*Overlay `json:",omitempty"`
	// Edge configures the node's HTTP proxy, or is nil if it has none. It holds private keys, so reports omit it.
	Edge *httproute.Config `json:"-"`
	// PortLists says who may reach the ports that are not on the mesh: host-mode ports, the edge and the console.
	PortLists []PortList `json:",omitempty"`
}

// SelfIndex returns the node's position in d.Ingress.Nodes, or -1 if it is not on a routing mesh.
func (d Desired) SelfIndex() int {
	if d.Ingress == nil {
		return -1
	}
	return slices.IndexFunc(d.Ingress.Nodes, func(n Node) bool { return n.ID == d.Self })
}

// Ingress is the routing mesh: an address for each task that publishes a port, a route to each, and a load balancer on
// every node.
type Ingress struct {
	Subnet netip.Prefix
	// Subnet6 has an IPv6 counterpart for each address in Subnet; see [Ingress.IPv6]. It is zero without IPv6.
	Subnet6 netip.Prefix `json:"Subnet6,omitzero"`
	// VNI is the VXLAN network identifier.
	VNI uint32
	// Port is the UDP port of the tunnels.
	Port uint16
	// Encrypted means that the tunnels go through WireGuard.
	Encrypted bool `json:",omitempty"`
	// Switch is the step of a switch to encryption that the network is prepared for, while it is still plain.
	Switch cluster.SwitchStep `json:",omitempty"`
	// Nodes are all nodes on the mesh, including the local one, sorted by ID.
	Nodes []Node
	// HostAddrs lists, sorted, the nodes' host addresses other than Underlay. A node may connect from any of them.
	HostAddrs []netip.Addr `json:"Own,omitempty"`
	// Endpoints are the addresses of all assigned tasks that have not exited, sorted by address.
	Endpoints []Endpoint
	// Ports are the published ports, sorted by protocol and number.
	Ports []Port
}

// Node is a node on the routing mesh.
type Node struct {
	ID       string
	Index    uint16     // its conntrack zone and mark, see cluster.Node.Index
	Underlay netip.Addr // destination of tunnels to the node
	Addr     netip.Addr // its address on the mesh
	HasIPv6  bool       `json:"Six,omitempty"`
	// WireGuard is the node's WireGuard identity. It is zero unless [Ingress.NeedsWireGuard].
	WireGuard WireGuardIdentity `json:"Seal,omitzero"`

	// MTU is that of its uplink, or 0 if unknown.
	MTU int `json:",omitempty"`
	// NAT is set for a node behind NAT, if [Ingress.NeedsWireGuard].
	NAT cluster.NAT `json:"NAT,omitzero"`
	// IsRelay marks the managers that forward between such nodes, while there are any.
	IsRelay bool `json:",omitempty"`
}

// Peer returns n as a tunnel peer.
func (n Node) Peer() Peer { return Peer{n.ID, n.Underlay, n.WireGuard} }

// Endpoint is a task's address on the routing mesh or on an overlay network.
type Endpoint struct {
	Addr   netip.Addr
	Addr6  netip.Addr `json:",omitzero"` // set on IPv6 networks; shares the MAC address of Addr
	NodeID string
	// ServiceID is set on the routing mesh, except by a manager of 0.7.0.
	ServiceID string `json:",omitempty"`
	// Lost means that the task's node is down, so that other nodes reset their connections to it.
	Lost bool `json:",omitempty"`
}

// IsLostFor reports whether a node resets its connections to the endpoint. One that returns keeps those to its own.
func (e Endpoint) IsLostFor(nodeID string) bool { return e.Lost && e.NodeID != nodeID }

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
	// ServiceID and Target name the port in the service's tasks, also in those that are no backends.
	ServiceID string `json:",omitempty"`
	Target    uint16 `json:",omitempty"`
	// Backends are the tasks that take new connections, sorted by address, all with the same port. If there are none,
	// connections are reset, or wait through the Gap.
	Backends []Backend
	// Publishing holds the port's load-balancing options, or nil for the defaults.
	Publishing *cluster.Publishing `json:",omitempty"`
	// Gap is that of the service, for a TCP port without backends.
	Gap gap.Gap `json:",omitzero"`
}

// String implements [fmt.Stringer]. It omits ServiceID and Target, or [Differences] would blame every node of 0.7.0.
func (p Port) String() string {
	return fmt.Sprintf("{Protocol:%s Published:%d Backends:%+v Publishing:%v Gap:%+v}",
		p.Protocol, p.Published, p.Backends, p.Publishing, p.Gap)
}

// Equal reports whether p and q are equal.
func (p Port) Equal(q Port) bool {
	return p.key() == q.key() && slices.Equal(p.Backends, q.Backends) && p.Publishing.Equal(q.Publishing) &&
		p.Gap == q.Gap && p.ServiceID == q.ServiceID && p.Target == q.Target
}

// Backend is a task's port.
type Backend struct {
	Addr netip.Addr
	Port uint16
}
