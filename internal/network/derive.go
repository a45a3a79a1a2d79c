package network

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Input holds the records from which the network state is derived. The order of the slices does not matter.
type Input struct {
	Nodes    []*cluster.Node
	Services []*cluster.Service
	Tasks    []*cluster.Task
	// Network is the ingress network, or nil.
	Network *cluster.Network
	// Port is the UDP port of the tunnels.
	Port uint16
	// Switch is the step of the swarm's switch to encryption, if any.
	Switch cluster.SwitchStep
}

// Derive computes the routing mesh. It returns nil until there is an ingress network with a subnet and a VNI.
//
//   - A node is on the mesh once it has an index, a mesh address, an underlay address and, if the mesh is encrypted,
//     a public key.
//   - A task has an endpoint from its assignment until it exits, so that its connections can drain. The endpoint
//     is lost while its node is down.
//   - A task is a backend while it [cluster.Task.TakesConnections], and its node is on the mesh, not down and
//     able to encrypt if required.
//   - A published port is listed even if it has no backends.
//
// Claims keep two records from holding the same address or port. Should it happen anyway, the lower ID wins, so that
// the result is deterministic.
func Derive(in Input) *Ingress { return DeriveMesh(in).Ingress }

// DeriveMesh is like [Derive], but returns a mesh that can follow changes.
func DeriveMesh(in Input) *Mesh {
	m := &Mesh{Backends: map[string][]netip.Addr{}, shares: map[string]share{}}
	subnet, vni, ok := subnetAndVNI(in.Network)
	if !ok {
		return m
	}

	ing := &Ingress{
		Subnet:    subnet,
		Subnet6:   subnet6(in.Network),
		VNI:       vni,
		Port:      in.Port,
		Encrypted: in.Network.Encrypted(),
		Switch:    in.preparation(in.Network),
	}

	needsRelays := slices.ContainsFunc(in.Nodes, (*cluster.Node).IsBehindNAT)
	reachable := make(map[string]bool, len(in.Nodes)) // by node ID: has working tunnels
	nodes := make(map[string]*cluster.Node, len(in.Nodes))
	for _, n := range in.Nodes {
		nodes[n.ID] = n
		underlay := n.TunnelAddr()
		if n.Index == 0 || !subnet.Contains(n.IngressAddr) || !underlay.IsValid() {
			continue
		}

		node := Node{
			ID:       n.ID,
			Index:    n.Index,
			Underlay: underlay,
			Addr:     n.IngressAddr,
			HasIPv6:  slices.ContainsFunc(n.Addrs, netip.Addr.Is6),
			MTU:      n.Uplink.MTU,
		}
		if ing.NeedsWireGuard() {
			node.WireGuard = wireGuardIdentityOf(n)
			node.NAT, node.IsRelay = n.Uplink.NAT, needsRelays && canRelay(n)
		}
		if ing.Encrypted && node.WireGuard == (WireGuardIdentity{}) {
			continue
		}

		ing.Nodes = append(ing.Nodes, node)
		for _, a := range n.Addrs {
			if !a.IsLoopback() && a != underlay {
				ing.HostAddrs = append(ing.HostAddrs, a)
			}
		}

		reachable[n.ID] = !ing.Encrypted || n.Encryption.Available()
	}

	slices.SortFunc(ing.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(ing.HostAddrs, netip.Addr.Compare)
	ing.HostAddrs = slices.Compact(ing.HostAddrs)

	tasks := slices.SortedFunc(slices.Values(in.Tasks), compareTasks)
	taken := make(map[netip.Addr]bool)
	for _, t := range tasks {
		a := t.Address(in.Network.ID)
		if t.NodeID == "" || !a.IsValid() || t.Ended() {
			continue
		}
		if taken[a] {
			m.hasDuplicates = true
			continue
		}

		taken[a] = true
		m.holdAddr(t.ServiceID, a)
		lost := nodes[t.NodeID] != nil && nodes[t.NodeID].IsDownFor(t.ID)
		ing.Endpoints = append(ing.Endpoints, Endpoint{
			Addr:      a,
			NodeID:    t.NodeID,
			ServiceID: t.ServiceID,
			Lost:      lost,
		})
		if t.TakesConnections() && reachable[t.NodeID] && !lost {
			m.Backends[t.ServiceID] = append(m.Backends[t.ServiceID], a)
		}
	}

	slices.SortFunc(ing.Endpoints, func(a, b Endpoint) int { return a.Addr.Compare(b.Addr) })
	ing.Ports = m.derivePorts(in.Services)
	m.Ingress = ing
	return m
}

func (m *Mesh) derivePorts(services []*cluster.Service) []Port {
	sorted := slices.SortedFunc(slices.Values(services), compareServices)
	taken := make(map[portKey]bool)
	var out []Port
	for _, s := range sorted {
		addrs := slices.SortedFunc(slices.Values(m.Backends[s.ID]), netip.Addr.Compare)
		for c, publishing := range s.OpenPorts() {
			k := portKey{protocolOf(c), uint16(c.PublishedPort)}
			valid := isValidPort(c.PublishedPort) && isValidPort(c.TargetPort)
			if c.PublishMode == swarm.PortConfigPublishModeHost || !valid {
				continue
			}
			if taken[k] {
				m.hasDuplicates = true
				continue
			}

			taken[k] = true
			m.holdPort(s.ID, k)
			p := Port{
				Protocol:   k.Protocol,
				Published:  k.Published,
				ServiceID:  s.ID,
				Target:     uint16(c.TargetPort),
				Publishing: publishing,
			}
			if len(addrs) == 0 && k.Protocol == "tcp" {
				p.Gap = s.Gap
			}

			p.Backends = slices.Grow(p.Backends, len(addrs))
			for _, a := range addrs {
				p.Backends = append(p.Backends, Backend{Addr: a, Port: p.Target})
			}

			out = append(out, p)
		}
	}

	slices.SortFunc(out, func(a, b Port) int { return comparePorts(a.key(), b.key()) })
	return out
}

// portKey identifies a published port.
type portKey struct {
	Protocol  string
	Published uint16
}

func (p Port) key() portKey { return portKey{p.Protocol, p.Published} }

func compareTasks(a, b *cluster.Task) int { return cmp.Compare(a.ID, b.ID) }

func compareServices(a, b *cluster.Service) int { return cmp.Compare(a.ID, b.ID) }

func comparePorts(a, b portKey) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Published, b.Published))
}

func compareBackends(a, b Backend) int {
	return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port))
}

func isValidPort(port uint32) bool { return port > 0 && port <= 65535 }

// protocolOf returns the port's protocol in lower case. The API's default is TCP.
func protocolOf(c swarm.PortConfig) string { return cmp.Or(strings.ToLower(string(c.Protocol)), "tcp") }

// subnetAndVNI returns n's subnet and VXLAN identifier, and whether it has both.
func subnetAndVNI(n *cluster.Network) (netip.Prefix, uint32, bool) {
	if n == nil {
		return netip.Prefix{}, 0, false
	}
	subnet, _, ok := n.Subnet()
	vni := n.VNI()
	return subnet, vni, ok && vni != 0
}
