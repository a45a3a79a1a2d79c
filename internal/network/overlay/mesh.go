package overlay

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network"
)

// These numbers identify our entries in the host's routing. They are free only by convention, so we use them
// narrowly: the rule matches only our bridge and marks, and the table has a single route.
const (
	routeProtocol = 83   // tags our routes; see /etc/iproute2/rt_protos
	replyTable    = 8383 // routes replies back through the node that the client connected to
	rulePriority  = 200  // of the rule for replyTable; the main table's rule has 32766
	// oldReplyTable is the replyTable of 0.2.0 and earlier. Many hosts use that number for a second interface.
	oldReplyTable = 200
	// fallbackMetric lets any other route to the mesh subnet win over our fallback route.
	fallbackMetric = 1 << 30
)

// nextHop returns the next hop in family f for the node with mesh address a. For IPv6 that is a link-local address
// that ends in a. The zero address maps to itself.
func nextHop(f network.Family, a netip.Addr) netip.Addr {
	if f == network.IPv4 || !a.IsValid() {
		return a
	}

	b := [16]byte{0: 0xfe, 1: 0x80}
	v4 := a.As4()
	copy(b[12:], v4[:])
	return netip.AddrFrom16(b)
}

// nextHopMAC returns the MAC address of the node behind a next hop.
func nextHopMAC(hop netip.Addr) net.HardwareAddr {
	b := hop.As16()
	return network.MAC(netip.AddrFrom4([4]byte(b[12:])))
}

// mesh holds the desired or observed routing mesh in the kernel's terms: links, routes and neighbors.
type mesh struct {
	ingress  *network.Ingress // nil without a routing mesh
	ingress6 *network.Ingress // its IPv6 side, or nil
	self     network.Node
	tasks    []network.Endpoint // those on this node
	links    meshLinks
	// routes maps each task address to its next hop. The zero address means a local task, on the default bridge.
	routes map[netip.Addr]netip.Addr
	// peers maps the next hop of each other node to its tunnel address. IPv6 next hops map to the zero address.
	peers map[netip.Addr]netip.Addr
	// fallback holds the subnets with a route for the addresses that have none of their own: those of no task, or of a
	// lost one. It keeps packets from leaving by the default route, and leads them to the rule that refuses them.
	fallback  map[netip.Prefix]bool
	replyPath bool            // whether the rule, route and neighbor for replies exist
	stray     []netlink.Route // routes with our protocol number that must be deleted
	held      []netlink.Route // see holdMeshTraffic
}

// meshLinks holds the interface indexes of the default bridge and the mesh tunnel, and the size of the largest
// packet that the tunnel carries in one piece.
type meshLinks struct {
	bridge, tunnel, mtu int
	// routeMTU is the MTU of the IPv4 routes into the tunnel, or 0 if that is the device's.
	routeMTU int
}

// limit gives a route into the tunnel its MTU.
func (l meshLinks) limit(r *netlink.Route) *netlink.Route {
	if r.Gw.To4() != nil {
		r.MTU = l.routeMTU
	}
	return r
}

// families returns the address families of the mesh.
func (m *mesh) families() []network.Family {
	if m.ingress6 == nil {
		return network.Families[:1]
	}
	return network.Families[:]
}

// desiredMesh translates d into routes and neighbors. It omits nodes that no tunnel can reach. ipv6 is whether the
// host has IPv6. If encryptErr is set, an encrypted mesh sends new connections to local tasks only.
func desiredMesh(d network.Desired, ipv6 bool, encryptErr error) *mesh {
	if d.Ingress == nil {
		return &mesh{}
	}

	m := &mesh{
		routes:    make(map[netip.Addr]netip.Addr, len(d.Ingress.Endpoints)),
		peers:     make(map[netip.Addr]netip.Addr, len(d.Ingress.Nodes)),
		fallback:  map[netip.Prefix]bool{d.Ingress.Subnet.Masked(): true},
		replyPath: true,
	}

	ing := *d.Ingress
	ing.Nodes, ing.Ports = make([]network.Node, 0, len(ing.Nodes)), make([]network.Port, 0, len(ing.Ports))
	hops := make(map[string]netip.Addr, len(d.Ingress.Nodes))

	i := d.SelfIndex()
	if i < 0 { // this node is about to get its index and mesh address
		return &mesh{}
	}

	for _, n := range d.Ingress.Nodes {
		if !canTunnel(d.Ingress.Nodes[i], n) {
			continue
		}

		ing.Nodes = append(ing.Nodes, n)
		hops[n.ID] = n.Addr
		if n.ID == d.Self {
			m.self = n
			hops[n.ID] = netip.Addr{}
		} else {
			m.peers[n.Addr] = tunnelAddr(ing.Encrypted, n.Peer())
		}
	}

	for _, e := range d.Ingress.Endpoints {
		if hop, ok := hops[e.NodeID]; ok && e.Addr.Is4() && !e.IsLostFor(d.Self) {
			m.routes[e.Addr] = hop
		}
		if e.NodeID == d.Self {
			m.tasks = append(m.tasks, e)
		}
	}

	for _, p := range d.Ingress.Ports {
		reachable := make([]network.Backend, 0, len(p.Backends))
		for _, b := range p.Backends {
			hop, routed := m.routes[b.Addr]
			onThisNode := !hop.IsValid()
			tunnelWorks := !ing.Encrypted || encryptErr == nil
			if routed && (onThisNode || tunnelWorks) {
				reachable = append(reachable, b)
			}
		}

		p.Backends = reachable
		ing.Ports = append(ing.Ports, p)
	}

	m.ingress = &ing
	if ipv6 {
		m.addIPv6(hops)
	}

	return m
}

// canTunnel reports whether a tunnel can lead from one node to the other.
func canTunnel(from, to network.Node) bool {
	return to.Addr.Is4() && to.Underlay.BitLen() == from.Underlay.BitLen()
}

// addIPv6 adds the IPv6 routes and peers, if the mesh has IPv6. hops maps node IDs to IPv4 next hops.
func (m *mesh) addIPv6(hops map[string]netip.Addr) {
	m.ingress6 = m.ingress.IPv6()
	if m.ingress6 == nil {
		return
	}

	m.fallback[m.ingress6.Subnet.Masked()] = true
	for _, n := range m.ingress6.Nodes {
		if n.ID != m.self.ID {
			m.peers[nextHop(network.IPv6, n.Addr)] = netip.Addr{}
		}
	}

	for _, e := range m.ingress6.Endpoints {
		if !e.IsLostFor(m.self.ID) {
			m.routes[e.Addr] = nextHop(network.IPv6, hops[e.NodeID])
		}
	}
}

// subnets returns the IPv4 and the IPv6 subnet. The latter may be zero.
func (m *mesh) subnets() [2]netip.Prefix {
	if m.ingress6 == nil {
		return [2]netip.Prefix{m.ingress.Subnet}
	}
	return [2]netip.Prefix{m.ingress.Subnet, m.ingress6.Subnet}
}

// sameTunnel reports whether want can reuse m's tunnel device.
func (m *mesh) sameTunnel(want *mesh) bool {
	return m.links.tunnel != 0 && m.ingress != nil &&
		m.self == want.self &&
		m.subnets() == want.subnets() &&
		m.ingress.VNI == want.ingress.VNI &&
		m.ingress.Port == want.ingress.Port &&
		m.ingress.Encrypted == want.ingress.Encrypted
}

// withoutTunnel returns the part of m that survives the loss of its tunnel device.
func (m *mesh) withoutTunnel() *mesh {
	left := &mesh{ingress: m.ingress, routes: map[netip.Addr]netip.Addr{}, stray: m.stray}
	for a, hop := range m.routes {
		if !hop.IsValid() {
			left.routes[a] = hop
		}
	}

	return left
}

// ensureMeshTunnel creates or repairs the mesh's VXLAN device and sets want.links. It reports whether the device has
// lost its routes and neighbors.
func (k *Kernel) ensureMeshTunnel(want *mesh) (reset bool, err error) {
	if want.ingress.Encrypted {
		if err := k.openEncryption(); err != nil {
			return false, err
		}
	}

	tr, err := k.transportFor(want.ingress.Encrypted, want.self.Peer())
	if err != nil {
		return false, err
	}

	// The device has the plain MTU even if it encrypts. TCP is clamped to tr.mtu, but a connection from before a switch
	// is not, and would stall if its client ignored ICMP. Over IPv4, such packets travel as fragments inside WireGuard.
	plain, err := k.transportFor(false, want.self.Peer())
	if err != nil {
		return false, err
	}

	// Linux takes IPv6 from a device below minMTU6, so on a narrow uplink the few IPv6 packets that exceed the tunnel
	// travel as fragments too.
	deviceMTU, routeMTU := plain.mtu, 0
	if deviceMTU < minMTU6 {
		deviceMTU, routeMTU = minMTU6, plain.mtu
	}

	dev := &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{
			Name:         k.cfg.TunnelName,
			MTU:          deviceMTU,
			HardwareAddr: network.MAC(want.self.Addr),
			TxQLen:       -1,
		},
		VxlanId: int(want.ingress.VNI),
		Port:    int(want.ingress.Port),
		SrcAddr: tr.source,
		UDPCSum: true,
	}

	oldIndex := 0
	old, err := k.nl.LinkByName(k.cfg.TunnelName)
	if err == nil {
		oldIndex = old.Attrs().Index
		v, isVXLAN := old.(*netlink.Vxlan)
		sameTransport := true
		if isVXLAN {
			sameTransport, err = tr.carries(v, k.nl)
			if err != nil {
				return false, err
			}
		}

		outdated := isVXLAN &&
			(v.VxlanId != dev.VxlanId || v.Port != dev.Port || !hasSourceAddr(v, tr.source) || v.Learning)
		if outdated || !sameTransport {
			if err := k.holdMeshTraffic(want); err != nil {
				return false, err
			}
			if err := k.removeLink(k.cfg.TunnelName); err != nil {
				return false, fmt.Errorf("replace interface %s: %w", k.cfg.TunnelName, err)
			}

			old = nil
		}

		reset = isVXLAN && v.Attrs().HardwareAddr.String() != dev.HardwareAddr.String()
	}

	if old == nil {
		k.recordChange("interface %s", k.cfg.TunnelName)
		if _, err := tr.createTunnel(*dev, k.nl, k.host); err != nil {
			return false, fmt.Errorf("create interface %s: %w", k.cfg.TunnelName, err)
		}
	}

	l, err := k.ensureLink(dev)
	if err != nil {
		return false, err
	}
	if err := k.ensureSysctls(l.Attrs().Name, want.ingress6 != nil); err != nil {
		return false, err
	}

	k.sandboxes.ensureLoopbackFilter(l)

	addrs := []netip.Prefix{netip.PrefixFrom(want.self.Addr, 32)}
	if want.ingress6 != nil {
		addr6 := network.MapToSubnet(want.self.Addr, want.ingress.Subnet, want.ingress6.Subnet)
		addrs = append(addrs, netip.PrefixFrom(addr6, 128))
		if err := k.ensureIPv6Forwarding(); err != nil {
			return false, err
		}
	}

	if err := k.ensureAddrs(l, addrs...); err != nil {
		return false, err
	}

	// A device that goes down also loses its routes and neighbors.
	reset = reset || l.Attrs().Index != oldIndex || l.Attrs().Flags&net.FlagUp == 0
	if err := k.ensureUp(l); err != nil {
		return false, err
	}

	bridge, err := k.nl.LinkByName(k.cfg.BridgeName)
	if err != nil {
		return false, err
	}

	want.links = meshLinks{
		bridge:   bridge.Attrs().Index,
		tunnel:   l.Attrs().Index,
		mtu:      tr.mtu,
		routeMTU: routeMTU,
	}
	return reset, nil
}
