package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
)

// These numbers identify our entries in the host's routing. They are free only by convention, so we use them
// narrowly: the rule matches only our bridge and marks, and the table has a single route.
const (
	routeProtocol = 83  // tags our routes; see /etc/iproute2/rt_protos
	replyTable    = 200 // routes replies back through the node that the client connected to
	rulePriority  = 200 // of the rule for replyTable; the main table's rule has 32766
	// fallbackMetric lets any other route to the mesh subnet win over our unreachable route.
	fallbackMetric = 1 << 30
)

// anycastAddr is the next hop of replies. It belongs to no node: it resolves to [balance.AnycastMAC], which nftables
// then replaces with the MAC address of the right node.
var anycastAddr = netip.AddrFrom4([4]byte{169, 254, 83, 83})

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
	links    meshLinks
	// routes maps each task address to its next hop. The zero address means a local task, on the default bridge.
	routes map[netip.Addr]netip.Addr
	// peers maps the next hop of each other node to its tunnel address. IPv6 next hops map to the zero address.
	peers map[netip.Addr]netip.Addr
	// fallback holds the subnets with an unreachable route. It keeps packets for unused mesh addresses from leaving
	// by the default route.
	fallback  map[netip.Prefix]bool
	replyPath bool            // whether the rule, route and neighbor for replies exist
	stray     []netlink.Route // routes with our protocol number that must be deleted
}

// meshLinks holds the interface indexes of the default bridge and the mesh tunnel, and the tunnel's MTU.
type meshLinks struct{ bridge, tunnel, mtu int }

// families returns the address families of the mesh.
func (m *mesh) families() []network.Family {
	if m.ingress6 == nil {
		return network.Families[:1]
	}
	return network.Families[:]
}

// desiredMesh translates d into routes and neighbors. It omits nodes that no tunnel can reach and names them in the
// error; the result is valid even then. ipv6 is whether the host has IPv6. If encryptErr is set, an encrypted mesh
// sends new connections to local tasks only.
func desiredMesh(d network.Desired, ipv6 bool, encryptErr error) (*mesh, error) {
	if d.Ingress == nil {
		return &mesh{}, nil
	}

	m := &mesh{
		routes:    map[netip.Addr]netip.Addr{},
		peers:     map[netip.Addr]netip.Addr{},
		fallback:  map[netip.Prefix]bool{d.Ingress.Subnet.Masked(): true},
		replyPath: true,
	}

	var meshErr error
	ing := *d.Ingress
	ing.Nodes, ing.Ports = nil, nil
	hops := make(map[string]netip.Addr, len(d.Ingress.Nodes))

	i := d.OnMesh()
	if i < 0 { // this node is about to get its index and mesh address
		return &mesh{}, nil
	}

	for _, n := range d.Ingress.Nodes {
		local := d.Ingress.Nodes[i].Underlay
		if !n.Addr.Is4() || n.Underlay.BitLen() != local.BitLen() {
			msg := fmt.Sprintf(
				"cannot tunnel from %s to %s, the address of node %s: "+
					"give both nodes addresses of the same family with --data-path-addr",
				local, n.Underlay, n.ID)
			meshErr = errors.Join(meshErr, errdefs.ErrFailedPrecondition.WithMessage(msg))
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
		if hop, ok := hops[e.NodeID]; ok && e.Addr.Is4() {
			m.routes[e.Addr] = hop
		}
	}

	for _, p := range d.Ingress.Ports {
		reachable := make([]network.Backend, 0, len(p.Backends))
		for _, b := range p.Backends {
			if hop, ok := m.routes[b.Addr]; ok && (!hop.IsValid() || !ing.Encrypted || encryptErr == nil) {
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

	return m, meshErr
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
		m.routes[e.Addr] = nextHop(network.IPv6, hops[e.NodeID])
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
	left := &mesh{
		ingress:  m.ingress,
		routes:   map[netip.Addr]netip.Addr{},
		fallback: m.fallback,
		stray:    m.stray,
	}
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

	dev := &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{
			Name:         k.cfg.TunnelName,
			MTU:          tr.mtu,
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
			sameTransport, err = k.usesTransport(v, tr)
			if err != nil {
				return false, err
			}
		}

		outdated := isVXLAN &&
			(v.VxlanId != dev.VxlanId || v.Port != dev.Port || !hasSourceAddr(v, tr.source) || v.Learning)
		if outdated || !sameTransport {
			if err := k.removeLink(k.cfg.TunnelName); err != nil {
				return false, fmt.Errorf("replace interface %s: %w", k.cfg.TunnelName, err)
			}

			old = nil
		}

		reset = isVXLAN && v.Attrs().HardwareAddr.String() != dev.HardwareAddr.String()
	}

	if old == nil {
		k.recordChange("interface %s", k.cfg.TunnelName)
		if _, err := tr.createTunnel(dev, k.nl, k.host, k.cfg.TunnelName); err != nil {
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

	addrs := []netip.Prefix{netip.PrefixFrom(want.self.Addr, 32)}
	if want.ingress6 != nil {
		addr6 := network.Twin(want.self.Addr, want.ingress.Subnet, want.ingress6.Subnet)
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

	want.links = meshLinks{bridge: bridge.Attrs().Index, tunnel: l.Attrs().Index, mtu: tr.mtu}
	return reset, nil
}

// usesTransport reports whether the host's VXLAN device v sends its packets from tr's namespace. The kernel uses the
// namespace ID -1 both for the host itself and for a namespace that no device refers to yet.
func (k *Kernel) usesTransport(v *netlink.Vxlan, tr transport) (bool, error) {
	if tr.nl == k.nl {
		return v.NetNsID == -1, nil
	}

	n, err := k.nl.GetNetNsIdByFd(k.enc.ns.FD())
	if err != nil {
		return false, fmt.Errorf("get ID of the WireGuard namespace: %w", err)
	}
	return n != -1 && v.NetNsID == n, nil
}

// hasSourceAddr reports whether v sends from source. The kernel reports an unspecified source as nil.
func hasSourceAddr(v *netlink.Vxlan, source net.IP) bool {
	return v.SrcAddr.Equal(source) || v.SrcAddr == nil && source.IsUnspecified()
}

// inspectUnderlay returns the underlay MTU and the source address for tunnels from a. Behind NAT the host does not
// own a; the MTU is then the default, and the kernel chooses the source.
func (k *Kernel) inspectUnderlay(a netip.Addr) (mtu int, source net.IP, err error) {
	addrs, err := k.nl.AddrList(nil, int(network.FamilyOf(a)))
	if err != nil {
		return 0, nil, fmt.Errorf("list addresses: %w", err)
	}

	for _, hostAddr := range addrs {
		if prefixOf(hostAddr.IPNet).Addr() != a {
			continue
		}

		l, err := k.nl.LinkByIndex(hostAddr.LinkIndex)
		if err != nil {
			return 0, nil, err
		}

		return min(l.Attrs().MTU, 65535), a.AsSlice(), nil
	}

	if a.Is6() { // the device must at least know the family
		source = net.IPv6unspecified
	}

	return maxMTU, source, nil
}

// families returns the address families that the host supports.
func (k *Kernel) families() []network.Family {
	if k.ipv6 {
		return network.Families[:]
	}
	return network.Families[:1]
}

// addMeshRoutes writes the neighbors, routes and reply path of want that are missing or different in have.
func (k *Kernel) addMeshRoutes(have, want *mesh) error {
	links := want.links
	for a, underlay := range want.peers {
		if old, ok := have.peers[a]; ok && old == underlay {
			continue
		}

		k.recordChange("neighbour %s", a)
		for _, n := range peerEntries(links.tunnel, a, underlay) {
			if err := k.nl.NeighSet(n); err != nil {
				return fmt.Errorf("tunnel to %s at %s: %w", a, underlay, err)
			}
		}
	}

	for p := range want.fallback {
		if have.fallback[p] {
			continue
		}

		k.recordChange("route %s", p)
		if err := k.nl.RouteReplace(fallbackRoute(p)); err != nil {
			return fmt.Errorf("route to %s: %w", p, err)
		}
	}

	for a, hop := range want.routes {
		if old, ok := have.routes[a]; ok && old == hop {
			continue
		}

		k.recordChange("route %s", a)
		if err := k.nl.RouteReplace(taskRoute(links, a, hop)); err != nil {
			return fmt.Errorf("route to task address %s: %w", a, err)
		}
	}

	if have.replyPath {
		return nil
	}

	k.recordChange("route for replies")
	for _, f := range want.families() {
		if err := k.ensureReplyPath(f, links); err != nil {
			return err
		}
	}

	return nil
}

// ensureReplyPath routes the replies that nftables has marked into the tunnel.
func (k *Kernel) ensureReplyPath(f network.Family, links meshLinks) error {
	hop := nextHop(f, anycastAddr)
	anycast := &netlink.Neigh{
		LinkIndex:    links.tunnel,
		Family:       int(f),
		State:        netlink.NUD_PERMANENT,
		IP:           hop.AsSlice(),
		HardwareAddr: balance.AnycastMAC(),
	}
	if err := k.nl.NeighSet(anycast); err != nil {
		return fmt.Errorf("neighbour %s: %w", hop, err)
	}
	if err := k.nl.RouteReplace(replyRoute(f, links.tunnel)); err != nil {
		return fmt.Errorf("default route of table %d: %w", replyTable, err)
	}

	rules, err := k.listReplyRules(f)
	if err != nil {
		return err
	}

	found := false
	for _, r := range rules {
		if !found && k.isReplyRule(r) {
			found = true
		} else if err := k.nl.RuleDel(&r); err != nil {
			return fmt.Errorf("remove rule %v: %w", r, err)
		}
	}

	if found {
		return nil
	}
	if err := k.nl.RuleAdd(k.replyRule(f)); err != nil {
		return fmt.Errorf("add routing rule for replies: %w", err)
	}

	return nil
}

// pruneMeshRoutes deletes the routes and neighbors in have that are not in want.
func (k *Kernel) pruneMeshRoutes(have, want *mesh) error {
	links := want.links
	for a, hop := range have.routes {
		if _, stays := want.routes[a]; stays {
			continue
		}

		k.recordChange("route %s", a)
		if err := k.nl.RouteDel(taskRoute(links, a, hop)); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", a, err)
		}
	}

	for p := range have.fallback {
		if !want.fallback[p] {
			have.stray = append(have.stray, *fallbackRoute(p))
		}
	}

	for _, r := range have.stray {
		k.recordChange("route %s", r.Dst)
		if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", r.Dst, err)
		}
	}

	for a, underlay := range have.peers {
		if _, stays := want.peers[a]; stays {
			continue
		}

		k.recordChange("neighbour %s", a)
		for _, n := range peerEntries(links.tunnel, a, underlay) {
			if err := k.nl.NeighDel(n); err != nil && !isGone(err) {
				return fmt.Errorf("remove tunnel to %s: %w", a, err)
			}
		}
	}

	return nil
}

// removeMesh removes the mesh tunnel and all our routes and routing rules.
func (k *Kernel) removeMesh() error {
	errs := []error{k.removeLink(k.cfg.TunnelName)}
	for _, f := range k.families() {
		for _, table := range []int{unix.RT_TABLE_MAIN, replyTable} {
			routes, err := k.nl.RouteListFiltered(int(f), &netlink.Route{
				Protocol: routeProtocol,
				Table:    table,
			}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
			errs = append(errs, err)
			for _, r := range routes {
				k.recordChange("route %s", r.Dst)
				if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
					errs = append(errs, fmt.Errorf("remove route to %s: %w", r.Dst, err))
				}
			}
		}

		rules, err := k.listReplyRules(f)
		errs = append(errs, err)
		for _, r := range rules {
			k.recordChange("rule %v", r)
			errs = append(errs, k.nl.RuleDel(&r))
		}
	}

	return errors.Join(errs...)
}

// isGone reports whether a deletion failed because the route or neighbor does not exist.
func isGone(err error) bool { return errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) }

// peerEntries returns the kernel entries for a node's next hop: the FDB entry (MAC to tunnel address) and the ARP or
// NDP entry (IP to MAC). An IPv6 next hop needs only the latter.
func peerEntries(tunnel int, a, underlay netip.Addr) []*netlink.Neigh {
	mac := nextHopMAC(a)
	entry := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       int(network.FamilyOf(a)),
		State:        netlink.NUD_PERMANENT,
		IP:           a.AsSlice(),
		HardwareAddr: mac,
	}
	if a.Is6() {
		return []*netlink.Neigh{entry}
	}

	forward := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       unix.AF_BRIDGE,
		State:        netlink.NUD_PERMANENT,
		Flags:        netlink.NTF_SELF,
		HardwareAddr: mac,
	}
	if underlay.IsValid() {
		forward.IP = underlay.AsSlice()
	}

	return []*netlink.Neigh{forward, entry}
}

// taskRoute returns the host route to task address a: through the tunnel via hop, or over the bridge if hop is zero.
func taskRoute(links meshLinks, a, hop netip.Addr) *netlink.Route {
	r := &netlink.Route{
		LinkIndex: links.bridge,
		Dst:       singleIPNet(a),
		Scope:     netlink.SCOPE_LINK,
		Protocol:  routeProtocol,
	}
	if hop.IsValid() {
		r.LinkIndex = links.tunnel
		r.Gw = hop.AsSlice()
		r.Scope = netlink.SCOPE_UNIVERSE
		r.Flags = int(netlink.FLAG_ONLINK)
	}

	return r
}

func fallbackRoute(subnet netip.Prefix) *netlink.Route {
	return &netlink.Route{
		Dst:      ipNet(subnet),
		Type:     unix.RTN_UNREACHABLE,
		Priority: fallbackMetric,
		Protocol: routeProtocol,
	}
}

func replyRoute(f network.Family, tunnel int) *netlink.Route {
	return &netlink.Route{
		LinkIndex: tunnel,
		Gw:        nextHop(f, anycastAddr).AsSlice(),
		Table:     replyTable,
		Flags:     int(netlink.FLAG_ONLINK),
		Protocol:  routeProtocol,
	}
}

func (k *Kernel) replyRule(f network.Family) *netlink.Rule {
	mask := uint32(balance.MarkMask)
	r := netlink.NewRule()
	r.Family = int(f)
	r.Priority = rulePriority
	r.Table = replyTable
	r.Mark = balance.MarkBase
	r.Mask = &mask
	r.IifName = k.cfg.BridgeName
	return r
}

func (k *Kernel) isReplyRule(r netlink.Rule) bool {
	w := k.replyRule(network.Family(r.Family))
	return r.Priority == w.Priority && r.Table == w.Table &&
		r.Mark == w.Mark && r.Mask != nil && *r.Mask == *w.Mask && r.IifName == w.IifName
}

// listReplyRules returns the routing rules that point to replyTable.
func (k *Kernel) listReplyRules(f network.Family) ([]netlink.Rule, error) {
	all, err := k.nl.RuleListFiltered(int(f), &netlink.Rule{Table: replyTable}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}

	for i := range all {
		all[i].Family = int(f)
	}
	return all, nil
}
