package overlay

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// plug makes whatever is missing of the container's network. x is locked.
func (b *boxes) plug(x *box) error {
	path := b.netnsOf(x)
	if !netns.Exists(path) {
		if err := netns.Create(path, setUpInside); err != nil {
			return err
		}

		x.seal.Break()
	}

	inside, err := netns.Open(path)
	if err != nil {
		return err
	}
	defer inside.Close()

	if err := x.renewRules(inside); err != nil {
		return err
	}

	in, err := inside.Netlink(netlinkFamilies[0])
	if err != nil {
		return err
	}
	defer in.Close()

	for _, name := range x.left {
		if l, err := b.nl.LinkByName(name); err == nil {
			if err := b.nl.LinkDel(l); err != nil {
				return fmt.Errorf("remove interface %s: %w", name, err)
			}
		}
	}

	x.left = nil
	for _, name := range x.leftInside {
		if l, err := in.LinkByName(name); err == nil {
			if err := in.LinkDel(l); err != nil {
				return fmt.Errorf("remove interface %s: %w", name, err)
			}
		}
	}

	x.leftInside = nil
	for _, p := range x.Endpoints {
		if err := b.plugOne(x, p, inside, in); err != nil {
			return fmt.Errorf("network %s: %w", p.net.Name, err)
		}
		if err := p.tune(inside); err != nil {
			return err
		}
	}

	x.moved = false
	if err := b.setVirtual(x); err != nil {
		return err
	}
	if err := b.route(x, in); err != nil {
		return err
	}

	return b.serve(x)
}

// plugOne makes whatever is missing of one endpoint.
func (b *boxes) plugOne(x *box, p *endpoint, ns *netns.Namespace, in *netlink.Handle) error {
	if p.net.OfSwarm() {
		return b.plugOverlay(x, p, ns, in)
	}

	inside, err := in.LinkByName(p.Inside)
	if isNotFound(err) {
		if p.net.Bridged() {
			err = b.connect(p, ns)
		} else {
			err = b.connectDirectly(p, ns, in)
		}

		if err == nil {
			inside, err = in.LinkByName(p.Inside)
		}
	}
	if err != nil {
		return err
	}

	if p.net.Bridged() {
		if err := b.plugOutside(x, p); err != nil {
			return err
		}
	}

	return b.plugInside(x, p, ns, in, inside)
}

// setUpInside runs in a new namespace. IPv6 stays on for the loopback interface, and is turned on where an interface gets an
// address of it.
func setUpInside() error {
	if _, err := setSysctl("net/ipv6/conf/default/disable_ipv6", "1"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	h, err := netlink.NewHandle(netlinkFamilies[0])
	if err != nil {
		return err
	}
	defer h.Close()

	lo, err := h.LinkByName("lo")
	if err != nil {
		return err
	}

	return h.LinkSetUp(lo)
}

// connect makes the pair of interfaces that joins the namespace and the host.
func (b *boxes) connect(p *endpoint, ns *netns.Namespace) error {
	if old, err := b.nl.LinkByName(p.Outside); err == nil { // its other end is gone to where we cannot see it
		if err := b.nl.LinkDel(old); err != nil {
			return err
		}
	}

	mtu := p.net.MTU()
	if mtu == 0 {
		mtu = b.mtu()
	}

	v := netlink.NewVeth(netlink.LinkAttrs{Name: p.Outside, MTU: mtu, TxQLen: -1})
	v.PeerName, v.PeerHardwareAddr, v.PeerNamespace, v.PeerMTU = p.Inside, net.HardwareAddr(p.MAC), netlink.NsFd(ns.FD()), uint32(mtu)
	return b.nl.LinkAdd(v)
}

// mtu is that of the host's way out, but not more than the bridge's.
func (b *boxes) mtu() int {
	routes, err := b.nl.RouteList(nil, netlink.FAMILY_V4)
	if err != nil {
		return maxMTU
	}

	for _, r := range routes {
		if r.Dst != nil && prefixOf(r.Dst).Bits() > 0 {
			continue
		}
		if l, err := b.nl.LinkByIndex(r.LinkIndex); err == nil {
			return min(l.Attrs().MTU, maxMTU)
		}
	}

	return maxMTU
}

func (b *boxes) plugOutside(x *box, p *endpoint) error {
	bridge, err := b.nl.LinkByName(p.net.BridgeName())
	if err != nil {
		return fmt.Errorf("bridge %s: %w", p.net.BridgeName(), err)
	}

	out, err := b.nl.LinkByName(p.Outside)
	if err != nil {
		return fmt.Errorf("interface %s: %w", p.Outside, err)
	}

	if out.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := b.nl.LinkSetIP6AddrGenMode(out, 1); err != nil { // IN6_ADDR_GEN_MODE_NONE: a port has no address
			b.cfg.Log.Debug("IPv6 addresses of interface stay on", "interface", p.Outside, "error", err)
		}

		if err := b.nl.LinkSetMaster(out, bridge); err != nil {
			return err
		}

		// Where bridged frames pass the host's IP rules (net.bridge.bridge-nf-call-iptables, often on), the kernel
		// hands what is load-balanced back to its sender directly to the port that it came from.
		if err := b.nl.LinkSetHairpin(out, true); err != nil {
			return fmt.Errorf("hairpin mode of %s: %w", p.Outside, err)
		}

		if !p.net.Together() {
			if err := b.nl.LinkSetIsolated(out, true); err != nil {
				return fmt.Errorf("isolation of %s: %w", p.Outside, err)
			}
		}
	}

	if out.Attrs().Flags&net.FlagUp == 0 {
		if err := b.nl.LinkSetUp(out); err != nil {
			return err
		}
	}

	if p != x.home() {
		return nil
	}

	// The address may have been another container's a moment ago; its link address is not asked for but told.
	for _, a := range x.ingress() {
		if err := b.nl.NeighSet(neighbour(bridge, a, p)); err != nil {
			return err
		}
	}

	return nil
}

func neighbour(bridge netlink.Link, a netip.Addr, home *endpoint) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: bridge.Attrs().Index, Family: int(network.FamilyOf(a)), State: netlink.NUD_PERMANENT,
		IP: a.AsSlice(), HardwareAddr: net.HardwareAddr(home.MAC),
	}
}

// forgetNeighbour removes the ingress addresses' link address, unless another container has them by now.
func (b *boxes) forgetNeighbour(x *box) {
	own := x.ingress()
	bridge, err := b.nl.LinkByName(b.cfg.BridgeName)
	if err != nil || len(own) == 0 {
		return
	}

	all, err := told(b.nl, bridge.Attrs().Index, b.families())
	if err != nil {
		return
	}

	for _, a := range own {
		if want := neighbour(bridge, a, x.home()); all[a] == want.HardwareAddr.String() {
			_ = b.nl.NeighDel(want)
		}
	}
}

// families are those that the host has.
func (b *boxes) families() []network.Family {
	if b.six {
		return network.Families[:]
	}
	return network.Families[:1]
}

func (b *boxes) plugInside(x *box, p *endpoint, ns *netns.Namespace, in *netlink.Handle, eth netlink.Link) error {
	switch {
	case p.has6():
		if err := turn6(ns, p.Inside, settings6); err != nil {
			return err
		}
	case x.Ingress6.IsValid() && p == x.home():
		if err := turn6(ns, p.Inside, meshSettings6); err != nil {
			return err
		}
	case x.moved:
		if err := turn6(ns, p.Inside, [][2]string{{"ipv6/%s/disable_ipv6", "1"}}); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	addrs := append(p.addrs(), p.linkLocal()...) // the first of a family is what the container sends from
	if p == x.home() {
		for _, a := range x.ingress() {
			addrs = append(addrs, prefixOf(host(a)))
		}
	}

	for _, f := range x.families() {
		have, err := in.AddrList(eth, int(f))
		if err != nil {
			return err
		}

		for _, a := range have {
			if own := prefixOf(a.IPNet); !slices.Contains(addrs, own) && !(f == network.IPv6 && own.Addr().IsLinkLocalUnicast()) {
				if err := in.AddrDel(eth, &a); err != nil {
					return err
				}
			}
		}
	}

	for _, a := range addrs {
		if err := in.AddrReplace(eth, address(a)); err != nil {
			return fmt.Errorf("address %s: %w", a.Addr(), err)
		}
	}

	if err := in.LinkSetUp(eth); err != nil {
		return err
	}

	for _, a := range p.addrs() {
		if err := connected(in, eth, a); err != nil {
			return err
		}

		for _, s := range p.others(a.Addr()) {
			if err := onLink(in, eth, a.Addr(), s); err != nil {
				return err
			}
		}
	}

	return nil
}

// turn6 turns IPv6 of a container's interface on or off.
func turn6(ns *netns.Namespace, name string, settings [][2]string) error {
	return ns.Do(func() error {
		for _, s := range settings {
			if _, err := setSysctl(fmt.Sprintf("net/"+s[0], "conf/"+name), s[1]); err != nil {
				return fmt.Errorf("IPv6 of %s: %w", name, err)
			}
		}
		return nil
	})
}

// route gives the container its default routes.
func (b *boxes) route(x *box, in *netlink.Handle) error {
	for _, f := range network.Families {
		if err := b.routeOf(f, x, in); err != nil {
			return err
		}
	}
	return nil
}

func (b *boxes) routeOf(f network.Family, x *box, in *netlink.Handle) error {
	p, gw := x.exit(f)
	if p == nil {
		all, err := in.RouteListFiltered(int(f), &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}

		for _, r := range all {
			if isDefault(&r) {
				if err := in.RouteDel(&r); err != nil && !isGone(err) {
					return fmt.Errorf("remove default route: %w", err)
				}
			}
		}

		return nil
	}

	eth, err := in.LinkByName(p.Inside)
	if err != nil {
		return err
	}

	// A server on UDP that is bound to no address answers from the one that the route says. It was asked at its ingress
	// address, so it has to be that, also on the way to the bridge, from where the host's own requests come.
	way := &netlink.Route{LinkIndex: eth.Attrs().Index, Gw: gw.AsSlice()}
	own := x.ingress()
	if i := slices.IndexFunc(own, func(a netip.Addr) bool { return network.FamilyOf(a) == f }); i >= 0 && p == x.home() {
		way.Src = own[i].AsSlice()
		if gw != linkGateway.Addr() { // which asks nobody: the host's other addresses do
			bridge := &netlink.Route{
				LinkIndex: eth.Attrs().Index,
				Dst:       host(gw),
				Scope:     netlink.SCOPE_LINK,
				Src:       way.Src,
			}
			if err := in.RouteReplace(bridge); err != nil {
				return fmt.Errorf("route to %s: %w", gw, err)
			}
		}
	}

	if err := in.RouteReplace(way); err != nil {
		return fmt.Errorf("default route: %w", err)
	}

	return nil
}

// unplug drops the container's network. x is locked.
func (b *boxes) unplug(x *box) error {
	b.mu.Lock()
	current := b.byID[x.ID] == x
	b.mu.Unlock()
	if !current {
		return nil
	}

	b.forgetNeighbour(x)
	x.silence() // its sockets would keep the namespace
	if err := netns.Remove(b.netnsOf(x)); err != nil {
		return err
	}
	if err := os.Remove(b.file(x.ID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.byID, x.ID)
	for _, p := range x.Endpoints {
		b.nets.Leave(p.NetworkID, p.ID)
	}

	b.book.Release(x.ID)
	b.renew()
	return nil
}

// outside is what the host's side of the kernel has of containers.
type outside struct {
	index      map[string]int // by the name of the interface
	master     map[string]int // likewise; 0 of one that is down
	neighbours map[netip.Addr]string
}

// look reads the host's side.
func (b *boxes) look() (o outside, err error) {
	list, err := b.nl.LinkList()
	if err != nil {
		return o, fmt.Errorf("list interfaces: %w", err)
	}

	o = outside{index: make(map[string]int, len(list)), master: make(map[string]int, len(list))}
	for _, l := range list {
		o.index[l.Attrs().Name] = l.Attrs().Index
		if l.Attrs().Flags&net.FlagUp != 0 {
			o.master[l.Attrs().Name] = l.Attrs().MasterIndex
		}
	}

	if o.neighbours, err = told(b.nl, o.index[b.cfg.BridgeName], b.families()); err != nil {
		return o, err
	}

	return o, nil
}

// plugged says whether the host's side has all of a container's.
func (o outside) plugged(x *box) bool {
	for _, p := range x.Endpoints {
		// Others' networks look after it, or it has nothing on the host.
		if p.net.Bridged() && o.master[p.Outside] != o.index[p.net.BridgeName()] {
			return false
		}
	}
	return !slices.ContainsFunc(x.ingress(), func(a netip.Addr) bool { return o.neighbours[a] != x.home().MAC.String() })
}

// repair plugs containers in again whose interface is gone or not on the bridge.
func (b *boxes) repair(ctx context.Context, note func(string, ...any)) error {
	o, err := b.look()
	if err != nil {
		return err
	}

	for _, x := range b.all() {
		if err := ctx.Err(); err != nil {
			return err
		}

		if err := b.repairOne(x, &o, note); err != nil {
			b.cfg.Log.Error("a container's network cannot be repaired", "container", x.ID, "error", err)
		}
	}

	return nil
}

// repairOne leaves containers without a namespace alone: the host was restarted, they do not run, and the engine
// attaches them when they start.
func (b *boxes) repairOne(x *box, o *outside, note func(string, ...any)) (err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	b.mu.Lock()
	current := b.byID[x.ID] == x
	if own := b.twin(x.Ingress, x.Ingress6); current && own != x.Ingress6 {
		if x.Ingress6.IsValid() {
			b.forgetNeighbour(x)
		}

		x.Ingress6, x.moved = own, true
		if err := writeJSON(b.file(x.ID), x); err != nil {
			b.mu.Unlock()
			return err
		}
	}
	b.mu.Unlock()

	if !current || !netns.Exists(b.netnsOf(x)) {
		return nil
	}

	if !o.plugged(x) { // it may have come since the host was looked at
		if *o, err = b.look(); err != nil {
			return err
		}
	}

	if x.moved || x.named() && x.session == nil || !o.plugged(x) {
		note("network of container %s", x.ID)
		return b.plug(x)
	}

	return b.repairInside(x, note)
}

// clear drops every container's network, interfaces included, and refuses new ones.
func (b *boxes) clear() error {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	var errs []error
	for _, x := range b.all() {
		x.mu.Lock()
		for _, p := range x.Endpoints {
			if l, err := b.nl.LinkByName(p.Outside); err == nil {
				errs = append(errs, b.nl.LinkDel(l))
			}
		}

		errs = append(errs, b.unplug(x))
		x.mu.Unlock()
	}

	return errors.Join(append(errs, os.RemoveAll(b.dir()))...)
}
