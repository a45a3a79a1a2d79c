// Package overlay programs a host's kernel for container networking: bridges, network namespaces, VXLAN tunnels, routes
// and WireGuard.
//
// A [Kernel] has two callers. The agent hands it the swarm's desired state with [Kernel.Apply]. The engine connects and
// disconnects containers with [Kernel.Attach] and [Kernel.Detach]. In the background, [Kernel.Run] repairs drift, that
// is, changes made by other programs. Traffic keeps flowing and names resolve while the daemon is down.
//
// # Terms
//
//   - A sandbox is a container's network namespace. It has one endpoint, an interface with addresses, per network.
//   - A local network exists on one host and uses the bridge, macvlan or ipvlan driver. The default bridge, shoal-gw,
//     plays the roles of both docker0 and docker_gwbridge. An isolated endpoint on it, as a task has, exchanges
//     frames only with the host.
//   - An overlay network spans nodes. A segment is its part on this host: a namespace with a bridge and a VXLAN device.
//   - A VIP is a service's virtual address on an overlay network.
//   - The routing mesh, or ingress network, makes a service's published port reachable on every node.
//   - The underlay is the network between the nodes. A transport carries VXLAN over it, directly or inside WireGuard.
//   - An FDB (forwarding database) maps a MAC address to a bridge port or, in a VXLAN device, to a node.
//   - A link is a network interface, as in netlink. A neighbor entry maps an IP address to a MAC address (ARP, NDP).
//   - A peer is a node on the same network. Its node index is a small number that is unique in the swarm.
//   - The registry, a [local.Registry], lists the host's networks and allocates their addresses.
//   - A baseline, a [ruleset.Baseline], records our nftables tables as last written, to detect drift.
//
// # Topology
//
// Each box is a network namespace.
//
//	+- sandbox -+        +- host ------------------------------+
//	|      eth1 |--veth--| shoal-gw --routing-- shoal-vx       |==VXLAN==> routing mesh on other nodes
//	|           |        |               +----- uplink (NAT)   |
//	|           |        +-------------------------------------+
//	|           |        +- segment, one per overlay network --+
//	|      eth0 |--veth--| br0 ---------------- vxlan0         |==VXLAN==> same network on other nodes
//	+-----------+        +-------------------------------------+
//
// A VXLAN device sends its packets from the namespace in which it was created. That is the host or, for encrypted
// networks, a separate namespace whose only exit is a WireGuard interface.
//
// Overlay networks are switched. Rules in the client's sandbox translate a VIP to a task's address, and the segment
// forwards the frame by static entries. MAC addresses derive from IP addresses, so there is no gossip or flooding.
//
// The routing mesh is routed. A task's mesh address is a second address on its interface to the default bridge, and
// every node has a route to it, over the bridge or through shoal-vx. The node that a client connects to rewrites only
// the destination, so the task sees the client's address. The reply must return through that node: nftables marks it,
// and routing table 8383 sends it back into the tunnel.
//
// # Reading order
//
//  1. kernel.go, failures.go, damage.go: the entry points, the reconcile loop, what it cannot repair, and bad files.
//  2. attach.go, sandbox.go, endpoint.go, sandbox_setup.go, sandbox_repair.go: the life of a container's network.
//  3. networks.go, bridge.go, macvlan.go, publish.go, dns.go: local networks, host ports and names.
//  4. mesh.go, mesh_routes.go, mesh_read.go: the routing mesh.
//  5. overlays.go, segment.go, neighbors.go, sandbox_vips.go, antispoof.go, reset.go, calls.go: overlay networks.
//  6. transport.go, encryption.go, switch.go: how tunnels reach other nodes, and how they move into WireGuard.
//  7. nat.go, pulse.go, relay.go: how they reach nodes behind NAT.
//  8. isolation.go, portlists.go, egress.go: who may reach what.
//
// Functions named ensureX are idempotent and serve for both setup and repair. Variables named want and have hold
// desired and observed state. Changes are ordered so that a path exists before traffic is sent to it and is removed
// only afterwards. Locks are taken in the order Kernel.mu, sandbox.mu, sandboxSet.mu, and then the segments' locks.
//
// # Ownership
//
// The package owns the interfaces that it creates, the routes of protocol 83, table 8383 with its rule, and the
// contents of [Config].NetnsDir and [Config].StateDir. Beyond that, it only turns on IP forwarding, and for IPv6 raises
// accept_ra so that the host keeps its routes. [Dismantle] takes all that back.
//
// It delegates the host's nftables rules to package balance, VIPs to package virtual, address and port allocation to
// packages local and ports, and name resolution to package dnsprocess.
package overlay
