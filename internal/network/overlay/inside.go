package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
	"shoal.dev/shoal/internal/network/virtual"
)

// insideTables are our tables in a container's namespace. Elements do not count: there can be a thousand in each container, and
// nobody but the container itself would change them.
func insideTables() []ruleset.Table {
	return append(virtual.Tables(), ruleset.Table{Family: byte(nftables.TableFamilyIPv4), Name: namesTable})
}

// write runs what writes rules in the container's namespace. A seal that others broke stays broken, so that the next
// repair writes all of them. x is locked.
func (x *box) write(inside *netns.Namespace, rules func() error) error {
	return inside.Do(func() error {
		ok, err := x.seal.Intact(insideTables())
		if err != nil {
			return err
		}

		x.seal.Break()
		if err := rules(); err != nil || !ok {
			return err
		}

		return x.seal.Put()
	})
}

// renewRules has whoever writes rules next write all of them, if others did so meanwhile. x is locked.
func (x *box) renewRules(inside *netns.Namespace) error {
	return inside.Do(func() error {
		ok, err := x.seal.Intact(insideTables())
		if err != nil || ok {
			return err
		}
		x.virtual, x.redirected = false, false
		return x.seal.Put()
	})
}

// repairInside makes what the container's namespace lacks of what plug made. What is there beside it is the container's
// own: one with NET_ADMIN may have addresses, routes and rules. x is locked.
func (b *boxes) repairInside(x *box, note func(string, ...any)) error {
	inside, err := netns.Open(b.netnsOf(x))
	if err != nil {
		return err
	}
	defer inside.Close()

	var laid, ruled bool
	err = inside.Do(func() (err error) {
		if laid, err = x.laid(); err != nil {
			return err
		}
		if ruled, err = x.seal.Intact(insideTables()); err != nil || !ruled {
			return err
		}

		return x.seal.Settle(insideTables())
	})
	switch {
	case err != nil:
		return err
	case !laid:
		note("interfaces, addresses and routes of container %s", x.ID)
		return b.plug(x)
	case !ruled:
		note("ruleset of container %s", x.ID)
		return errors.Join(x.renewRules(inside), b.setVirtual(x), b.serve(x))
	}

	return nil
}

// laid says whether the namespace of the calling thread has the container's interfaces, addresses and routes.
func (x *box) laid() (bool, error) {
	h, err := netlink.NewHandle(netlinkFamilies[0])
	if err != nil {
		return false, err
	}
	defer h.Close()

	links, err := h.LinkList()
	if err != nil {
		return false, fmt.Errorf("list interfaces: %w", err)
	}

	up := map[string]int{}
	for _, l := range links {
		if l.Attrs().Flags&net.FlagUp != 0 {
			up[l.Attrs().Name] = l.Attrs().Index
		}
	}

	type place struct {
		link int
		what netip.Prefix
	}
	have, ways := map[place]bool{}, map[place]bool{}
	for _, f := range x.families() {
		addrs, err := h.AddrList(nil, int(f))
		if err != nil {
			return false, fmt.Errorf("list addresses: %w", err)
		}

		for _, a := range addrs {
			have[place{a.LinkIndex, prefixOf(a.IPNet)}] = true
		}

		routes, err := h.RouteListFiltered(int(f), &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
		if err != nil {
			return false, fmt.Errorf("list routes: %w", err)
		}

		out := false // there is some default route; it may be of the container's choice
		for _, r := range routes {
			if isDefault(&r) {
				out = true
			} else {
				ways[place{r.LinkIndex, prefixOf(r.Dst)}] = true
			}
		}

		if p, _ := x.exit(f); !out && p != nil {
			return false, nil
		}
	}

	for _, p := range x.Endpoints {
		for _, own := range p.addrs() {
			at := up[p.Inside]
			if at == 0 || !have[place{at, own}] {
				return false, nil
			}

			for _, s := range append(p.others(own.Addr()), own.Masked()) {
				if !ways[place{at, s}] {
					return false, nil
				}
			}
		}
	}

	for _, p := range x.Endpoints {
		for _, own := range p.linkLocal() {
			if !have[place{up[p.Inside], own}] {
				return false, nil
			}
		}
	}

	for _, a := range x.ingress() {
		home := x.home()
		at := up[home.Inside]
		exit, gw := x.exit(network.FamilyOf(a))
		if !have[place{at, prefixOf(host(a))}] || exit == home && gw != linkGateway.Addr() && !ways[place{at, prefixOf(host(gw))}] {
			return false, nil
		}
	}

	return true, nil
}

// families are those that the container has addresses of; IPv4 is looked at in any case.
func (x *box) families() []network.Family {
	out := []network.Family{network.IPv4}
	if x.Ingress6.IsValid() || slices.ContainsFunc(x.Endpoints, (*endpoint).has6) {
		out = append(out, network.IPv6)
	}
	return out
}

// isDefault says whether the route leads everywhere.
func isDefault(r *netlink.Route) bool { return r.Dst == nil || prefixOf(r.Dst).Bits() == 0 }

// addrPriority is what the kernel gives the route that comes with an address of IPv6 (IP6_RT_PRIO_ADDRCONF, net/ip6_route.h).
const addrPriority = 256

// connected makes the route to the subnet of an address of the link, which the kernel makes by itself once, when the
// address is given.
func connected(nl *netlink.Handle, l netlink.Link, addr netip.Prefix) error {
	if addr.IsSingleIP() {
		return nil
	}
	return onLink(nl, l, addr.Addr(), addr.Masked())
}

// onLink makes the route to a subnet whose addresses are on the link, from an address of the link.
func onLink(nl *netlink.Handle, l netlink.Link, from netip.Addr, subnet netip.Prefix) error {
	r := &netlink.Route{
		LinkIndex: l.Attrs().Index,
		Dst:       ipNet(subnet),
		Src:       from.AsSlice(),
		Scope:     netlink.SCOPE_LINK,
		Protocol:  unix.RTPROT_KERNEL,
	}
	if from.Is6() {
		r.Src, r.Priority = nil, addrPriority
	}

	if err := nl.RouteReplace(r); err != nil {
		return fmt.Errorf("route to %s: %w", subnet, err)
	}

	return nil
}

// others are the subnets of the endpoint's network that an address is not of and that have its family: their addresses are on
// the same link.
func (p *endpoint) others(a netip.Addr) (out []netip.Prefix) {
	for _, s := range p.net.Subnets() {
		if s.Addr().BitLen() == a.BitLen() && !s.Contains(a) {
			out = append(out, s)
		}
	}
	return out
}
