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

// What of the host's routing is ours. The numbers are free by convention only, so each is used as narrowly as can be:
// the rule matches the bridge and our marks, the table has one route.
const (
	routeProtocol = 83  // marks our routes; see /etc/iproute2/rt_protos for those of others
	answerTable   = 200 // the table of answers that go back through another node
	rulePriority  = 200 // of the rule that leads there; the main table's is 32766
	// fallbackMetric lets any other route to the mesh's subnet win over the one that refuses unknown addresses.
	fallbackMetric = 1 << 30
)

// anycastAddr is the next hop of answers: no node's, it only leads to the link address that the ruleset replaces.
var anycastAddr = netip.AddrFrom4([4]byte{169, 254, 83, 83})

// hopOf is the next hop by which a family reaches a node with that address on the mesh; the zero address stays. That of IPv6 is
// an address of the link, with the other at its end.
func hopOf(f network.Family, a netip.Addr) netip.Addr {
	if f == network.IPv4 || !a.IsValid() {
		return a
	}
	b, end := [16]byte{0: 0xfe, 1: 0x80}, a.As4()
	copy(b[12:], end[:])
	return netip.AddrFrom16(b)
}

// hopMAC is the link address of a next hop.
func hopMAC(hop netip.Addr) net.HardwareAddr {
	b := hop.As16()
	return network.MAC(netip.AddrFrom4([4]byte(b[12:])))
}

// mesh is the routing mesh as links, routes and neighbours.
type mesh struct {
	ingress *network.Ingress // nil if there is none
	six     *network.Ingress // the same over IPv6; nil if it is not
	self    network.Node
	links   links
	// routes leads each task's addresses to the next hop, see hopOf; the zero address is the bridge.
	routes map[netip.Addr]netip.Addr
	// peers leads each other node's mesh address to where its tunnels end. Its next hop of IPv6 is there with the zero address.
	peers map[netip.Addr]netip.Addr
	// fallback refuses the addresses of the subnets that have no route, which would otherwise leave by the default
	// route.
	fallback map[netip.Prefix]bool
	answers  bool // the rule, the route and the neighbour for answers are there
	stray    []netlink.Route
}

// links are the indexes of the interfaces and the tunnel's MTU.
type links struct{ bridge, tunnel, mtu int }

// families are those that the mesh has.
func (m *mesh) families() []network.Family {
	if m.six == nil {
		return network.Families[:1]
	}
	return network.Families[:]
}

// meshOf leaves out what cannot be done, and says so in the error; the rest is valid all the same. six says that the host has
// IPv6, sealed why it cannot encrypt: then nothing new goes to other nodes on an encrypted mesh.
func meshOf(d network.Desired, six bool, sealed error) (*mesh, error) {
	if d.Ingress == nil {
		return &mesh{}, nil
	}

	m := &mesh{
		routes:   map[netip.Addr]netip.Addr{},
		peers:    map[netip.Addr]netip.Addr{},
		fallback: map[netip.Prefix]bool{d.Ingress.Subnet.Masked(): true},
		answers:  true,
	}
	var bad error
	ing := *d.Ingress
	ing.Nodes, ing.Ports = nil, nil
	hops := make(map[string]netip.Addr, len(d.Ingress.Nodes))
	i := d.OnMesh()
	if i < 0 { // not numbered yet; it will be within moments
		return &mesh{}, nil
	}

	for _, n := range d.Ingress.Nodes {
		if own := d.Ingress.Nodes[i].Underlay; !n.Addr.Is4() || n.Underlay.BitLen() != own.BitLen() {
			bad = errors.Join(bad, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("no tunnel leads from %s to %s, the address of node %s: give both nodes addresses of one family by --data-path-addr", own, n.Underlay, n.ID)))
			continue
		}

		ing.Nodes = append(ing.Nodes, n)
		hops[n.ID] = n.Addr
		if n.ID == d.Self {
			m.self = n
			hops[n.ID] = netip.Addr{}
		} else {
			m.peers[n.Addr] = end(ing.Encrypted, n.Peer())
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
			if hop, ok := m.routes[b.Addr]; ok && (!hop.IsValid() || !ing.Encrypted || sealed == nil) {
				reachable = append(reachable, b)
			}
		}

		p.Backends = reachable
		ing.Ports = append(ing.Ports, p)
	}

	m.ingress = &ing
	if six {
		m.addSix(hops)
	}

	return m, bad
}

// addSix adds what there is over IPv6. hops leads to the nodes, by ID.
func (m *mesh) addSix(hops map[string]netip.Addr) {
	if m.six = m.ingress.Six(); m.six == nil {
		return
	}

	m.fallback[m.six.Subnet.Masked()] = true
	for _, n := range m.six.Nodes {
		if n.ID != m.self.ID {
			m.peers[hopOf(network.IPv6, n.Addr)] = netip.Addr{}
		}
	}

	for _, e := range m.six.Endpoints {
		m.routes[e.Addr] = hopOf(network.IPv6, hops[e.NodeID])
	}
}

// subnets are those of IPv4 and of IPv6; the second is zero if there is none.
func (m *mesh) subnets() [2]netip.Prefix {
	if m.six == nil {
		return [2]netip.Prefix{m.ingress.Subnet}
	}
	return [2]netip.Prefix{m.ingress.Subnet, m.six.Subnet}
}

// sameDevice says whether want can use the tunnel device of m.
func (m *mesh) sameDevice(want *mesh) bool {
	return m.links.tunnel != 0 && m.ingress != nil && m.self == want.self && m.subnets() == want.subnets() && m.ingress.VNI == want.ingress.VNI && m.ingress.Port == want.ingress.Port && m.ingress.Encrypted == want.ingress.Encrypted
}

// withoutTunnel is what is left of m when its tunnel device is gone.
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

// ensureTunnel makes the tunnel device and says whether it is a new one.
func (k *Kernel) ensureTunnel(want *mesh) (fresh bool, err error) {
	if want.ingress.Encrypted {
		if err := k.openCipher(); err != nil {
			return false, err
		}
	}

	w, err := k.wayOf(want.ingress.Encrypted, want.self.Peer())
	if err != nil {
		return false, err
	}

	dev := &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{
			Name:         k.cfg.TunnelName,
			MTU:          w.mtu,
			HardwareAddr: network.MAC(want.self.Addr),
			TxQLen:       -1,
		},
		VxlanId: int(want.ingress.VNI),
		Port:    int(want.ingress.Port),
		SrcAddr: w.local,
		UDPCSum: true,
	}
	before := 0
	old, err := k.nl.LinkByName(k.cfg.TunnelName)
	if err == nil {
		before = old.Attrs().Index
		v, ok := old.(*netlink.Vxlan)
		leads := true
		if ok {
			if leads, err = k.leadsBy(v, w); err != nil {
				return false, err
			}
		}

		if ok && (v.VxlanId != dev.VxlanId || v.Port != dev.Port || !comesFrom(v, w.local) || v.Learning || !leads) {
			if err := k.removeLink(k.cfg.TunnelName); err != nil {
				return false, fmt.Errorf("replace interface %s: %w", k.cfg.TunnelName, err)
			}

			old = nil
		}

		fresh = ok && v.Attrs().HardwareAddr.String() != dev.HardwareAddr.String()
	}

	if old == nil {
		k.note("interface %s", k.cfg.TunnelName)
		if _, err := w.makeTunnel(dev, k.nl, k.host, k.cfg.TunnelName); err != nil {
			return false, fmt.Errorf("make interface %s: %w", k.cfg.TunnelName, err)
		}
	}

	l, err := k.ensureLink(dev)
	if err != nil {
		return false, err
	}
	if err := k.ensureSettings(l.Attrs().Name, want.six != nil); err != nil {
		return false, err
	}

	addrs := []netip.Prefix{netip.PrefixFrom(want.self.Addr, 32)}
	if want.six != nil {
		addrs = append(addrs, netip.PrefixFrom(network.Twin(want.self.Addr, want.ingress.Subnet, want.six.Subnet), 128))
		if err := k.ensureForward6(); err != nil {
			return false, err
		}
	}

	if err := k.ensureAddrs(l, addrs...); err != nil {
		return false, err
	}

	// A device that goes down loses its routes and neighbours too.
	fresh = fresh || l.Attrs().Index != before || l.Attrs().Flags&net.FlagUp == 0
	if err := k.ensureUp(l); err != nil {
		return false, err
	}

	bridge, err := k.nl.LinkByName(k.cfg.BridgeName)
	if err != nil {
		return false, err
	}

	want.links = links{bridge: bridge.Attrs().Index, tunnel: l.Attrs().Index, mtu: w.mtu}
	return fresh, nil
}

// leadsBy says whether the packets of a tunnel device in the host's namespace leave by that of the way. The kernel says it by
// a number, -1 for the host's own, and for another to which nothing leads yet.
func (k *Kernel) leadsBy(v *netlink.Vxlan, w way) (bool, error) {
	if w.nl == k.nl {
		return v.NetNsID == -1, nil
	}
	n, err := k.nl.GetNetNsIdByFd(k.cipher.space.FD())
	if err != nil {
		return false, fmt.Errorf("number of the namespace of encrypted networks: %w", err)
	}
	return n != -1 && v.NetNsID == n, nil
}

// comesFrom says whether the packets of a tunnel device come from an address. The kernel does not say that it is to choose.
func comesFrom(v *netlink.Vxlan, local net.IP) bool {
	return v.SrcAddr.Equal(local) || v.SrcAddr == nil && local.IsUnspecified()
}

// underlay finds the MTU that tunnels from the address have to fit in, and the address if it is the host's own: behind address
// translation it is not, and the kernel chooses.
func (k *Kernel) underlay(a netip.Addr) (mtu int, local net.IP, err error) {
	addrs, err := k.nl.AddrList(nil, int(network.FamilyOf(a)))
	if err != nil {
		return 0, nil, fmt.Errorf("list addresses: %w", err)
	}

	for _, h := range addrs {
		if prefixOf(h.IPNet).Addr() != a {
			continue
		}

		l, err := k.nl.LinkByIndex(h.LinkIndex)
		if err != nil {
			return 0, nil, err
		}

		return min(l.Attrs().MTU, 65535), a.AsSlice(), nil
	}

	if a.Is6() { // the device has to know that much
		local = net.IPv6unspecified
	}

	return maxMTU, local, nil
}

// families are those that the host has.
func (k *Kernel) families() []network.Family {
	if k.six {
		return network.Families[:]
	}
	return network.Families[:1]
}

// put adds and replaces what want has and have lacks.
func (k *Kernel) put(have, want *mesh) error {
	at := want.links
	for a, underlay := range want.peers {
		if was, ok := have.peers[a]; ok && was == underlay {
			continue
		}

		k.note("neighbour %s", a)
		for _, n := range neighbours(at.tunnel, a, underlay) {
			if err := k.nl.NeighSet(n); err != nil {
				return fmt.Errorf("tunnel to %s at %s: %w", a, underlay, err)
			}
		}
	}

	for p := range want.fallback {
		if have.fallback[p] {
			continue
		}

		k.note("route %s", p)
		if err := k.nl.RouteReplace(fallbackRoute(p)); err != nil {
			return fmt.Errorf("route to %s: %w", p, err)
		}
	}

	for a, hop := range want.routes {
		if was, ok := have.routes[a]; ok && was == hop {
			continue
		}

		k.note("route %s", a)
		if err := k.nl.RouteReplace(taskRoute(at, a, hop)); err != nil {
			return fmt.Errorf("route to task address %s: %w", a, err)
		}
	}

	if have.answers {
		return nil
	}

	k.note("route of answers")
	for _, f := range want.families() {
		if err := k.putAnswers(f, at); err != nil {
			return err
		}
	}

	return nil
}

// putAnswers sends answers that the ruleset has marked into the tunnel.
func (k *Kernel) putAnswers(f network.Family, at links) error {
	hop := hopOf(f, anycastAddr)
	any := &netlink.Neigh{
		LinkIndex:    at.tunnel,
		Family:       int(f),
		State:        netlink.NUD_PERMANENT,
		IP:           hop.AsSlice(),
		HardwareAddr: balance.Anycast(),
	}
	if err := k.nl.NeighSet(any); err != nil {
		return fmt.Errorf("neighbour %s: %w", hop, err)
	}
	if err := k.nl.RouteReplace(answerRoute(f, at.tunnel)); err != nil {
		return fmt.Errorf("default route of table %d: %w", answerTable, err)
	}

	rules, err := k.ourRules(f)
	if err != nil {
		return err
	}

	there := false
	for _, r := range rules {
		if !there && k.isAnswerRule(r) {
			there = true
		} else if err := k.nl.RuleDel(&r); err != nil {
			return fmt.Errorf("remove rule %v: %w", r, err)
		}
	}

	if there {
		return nil
	}
	if err := k.nl.RuleAdd(k.answerRule(f)); err != nil {
		return fmt.Errorf("rule for answers: %w", err)
	}

	return nil
}

// drop removes what have has and want does not.
func (k *Kernel) drop(have, want *mesh) error {
	at := want.links
	for a, hop := range have.routes {
		if _, stays := want.routes[a]; stays {
			continue
		}

		k.note("route %s", a)
		if err := k.nl.RouteDel(taskRoute(at, a, hop)); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", a, err)
		}
	}

	for p := range have.fallback {
		if !want.fallback[p] {
			have.stray = append(have.stray, *fallbackRoute(p))
		}
	}

	for _, r := range have.stray {
		k.note("route %s", r.Dst)
		if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", r.Dst, err)
		}
	}

	for a, underlay := range have.peers {
		if _, stays := want.peers[a]; stays {
			continue
		}

		k.note("neighbour %s", a)
		for _, n := range neighbours(at.tunnel, a, underlay) {
			if err := k.nl.NeighDel(n); err != nil && !isGone(err) {
				return fmt.Errorf("remove tunnel to %s: %w", a, err)
			}
		}
	}

	return nil
}

// removeMesh removes the tunnel and every route and rule of ours.
func (k *Kernel) removeMesh() error {
	errs := []error{k.removeLink(k.cfg.TunnelName)}
	for _, f := range k.families() {
		for _, table := range []int{unix.RT_TABLE_MAIN, answerTable} {
			routes, err := k.nl.RouteListFiltered(int(f), &netlink.Route{
				Protocol: routeProtocol,
				Table:    table,
			}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
			errs = append(errs, err)
			for _, r := range routes {
				k.note("route %s", r.Dst)
				if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
					errs = append(errs, fmt.Errorf("remove route to %s: %w", r.Dst, err))
				}
			}
		}

		rules, err := k.ourRules(f)
		errs = append(errs, err)
		for _, r := range rules {
			k.note("rule %v", r)
			errs = append(errs, k.nl.RuleDel(&r))
		}
	}

	return errors.Join(errs...)
}

func isGone(err error) bool { return errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) }

// neighbours are the entries that lead to a node: its link address, and where tunnels to that go. For IPv6 there is only the
// first to add.
func neighbours(tunnel int, a, underlay netip.Addr) []*netlink.Neigh {
	mac := hopMAC(a)
	known := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       int(network.FamilyOf(a)),
		State:        netlink.NUD_PERMANENT,
		IP:           a.AsSlice(),
		HardwareAddr: mac,
	}
	if a.Is6() {
		return []*netlink.Neigh{known}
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

	return []*netlink.Neigh{forward, known}
}

func taskRoute(at links, a, hop netip.Addr) *netlink.Route {
	r := &netlink.Route{
		LinkIndex: at.bridge,
		Dst:       host(a),
		Scope:     netlink.SCOPE_LINK,
		Protocol:  routeProtocol,
	}
	if hop.IsValid() {
		r.LinkIndex, r.Gw, r.Scope, r.Flags = at.tunnel, hop.AsSlice(), netlink.SCOPE_UNIVERSE, int(netlink.FLAG_ONLINK)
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

func answerRoute(f network.Family, tunnel int) *netlink.Route {
	return &netlink.Route{
		LinkIndex: tunnel,
		Gw:        hopOf(f, anycastAddr).AsSlice(),
		Table:     answerTable,
		Flags:     int(netlink.FLAG_ONLINK),
		Protocol:  routeProtocol,
	}
}

func (k *Kernel) answerRule(f network.Family) *netlink.Rule {
	mask := uint32(balance.MarkMask)
	r := netlink.NewRule()
	r.Family, r.Priority, r.Table = int(f), rulePriority, answerTable
	r.Mark, r.Mask, r.IifName = balance.MarkBase, &mask, k.cfg.BridgeName
	return r
}

func (k *Kernel) isAnswerRule(r netlink.Rule) bool {
	w := k.answerRule(network.Family(r.Family))
	return r.Priority == w.Priority && r.Table == w.Table && r.Mark == w.Mark && r.Mask != nil && *r.Mask == *w.Mask && r.IifName == w.IifName
}

// ourRules lists the routing rules that lead to our table.
func (k *Kernel) ourRules(f network.Family) ([]netlink.Rule, error) {
	all, err := k.nl.RuleListFiltered(int(f), &netlink.Rule{Table: answerTable}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}
	for i := range all {
		all[i].Family = int(f)
	}
	return all, nil
}
