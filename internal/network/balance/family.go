package balance

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// tableName is the name of all our tables.
const tableName = "shoal"

// family holds the parts of the ruleset that differ between IPv4 and IPv6.
type family struct {
	rule.Family
	sets

	loopback netip.Prefix
	// toItself holds for the host's connections to itself. It excludes ::1, because the kernel would drop a
	// container's reply. The connection is refused at once instead, and clients of localhost fall back to 127.0.0.1.
	toItself  rule.Part
	linkScope []netip.Prefix // multicast, which neighbor discovery needs, and link-local addresses
	// tcpOverhead is the size of the IP and TCP headers in bytes: the MTU minus the MSS.
	tcpOverhead int
}

var (
	ip4 = &family{
		Family:      rule.IPv4,
		sets:        setsOf(rule.IPv4),
		loopback:    prefix("127.0.0.0/8"),
		toItself:    rule.ToHost,
		linkScope:   []netip.Prefix{prefix("224.0.0.0/4"), prefix("255.255.255.255/32"), prefix("169.254.0.0/16")},
		tcpOverhead: 40,
	}
	ip6 = &family{
		Family:      rule.IPv6,
		sets:        setsOf(rule.IPv6),
		loopback:    prefix("::1/128"),
		toItself:    rule.All(rule.IPv6.Dest().IsNot(netip.IPv6Loopback().AsSlice()), rule.ToHost),
		linkScope:   []netip.Prefix{prefix("ff00::/8"), prefix("fe80::/10")},
		tcpOverhead: 60,
	}
)

func prefix(s string) netip.Prefix { return netip.MustParsePrefix(s) }

// table returns the family's table, with the sets whose elements are checked for drift.
func (f *family) table() ruleset.Table {
	t := ruleset.Table{Family: f.Number, Name: tableName}
	t.DynamicSets = []string{f.connections.Name, f.waiting.Name, f.publishedDrops.Name, f.listenerDrops.Name}

	lists := []rule.Set{f.publishedLists, f.listenerLists, f.egressLists, f.admissions, f.overlaps}
	for _, s := range slices.Concat(f.ofContainers(), f.ofTunnels(), f.ofMesh(), lists) {
		t.Sets = append(t.Sets, s.Name)
	}
	return t
}

// tunnelTable holds the rule on the mesh's tunnel device, for both families.
var tunnelTable = ruleset.Table{Family: unix.NFPROTO_NETDEV, Name: tableName, Sets: []string{peers.Name}}

// mesh returns the routing mesh of family f, or nil.
func (s State) mesh(f network.Family) *network.Ingress {
	if f == network.IPv6 {
		return s.Mesh6
	}
	return s.Mesh
}

// meshAddr returns the counterpart in family f of an IPv4 address on the routing mesh.
func (s State) meshAddr(f network.Family, a netip.Addr) netip.Addr {
	if f == network.IPv6 {
		return network.MapToSubnet(a, s.Mesh.Subnet, s.Mesh6.Subnet)
	}
	return a
}

// families returns the families that need rules: IPv4, plus IPv6 if a bridge, the mesh, a tunnel or a list
// needs it. So a kernel without IPv6 never gets IPv6 rules.
func (s State) families() []*family {
	if s.Mesh6 != nil || slices.ContainsFunc(s.Tunnels, func(t Tunnel) bool { return t.From.Is6() }) ||
		s.HasIPv6 && len(s.PortLists) > 0 ||
		slices.ContainsFunc(s.Egress, func(l EgressLimit) bool { return l.Source.Is6() }) ||
		slices.ContainsFunc(s.Bridges, func(b Bridge) bool { return b.hasFamily(network.IPv6) }) {
		return []*family{ip4, ip6}
	}
	return []*family{ip4}
}

// hasFamily reports whether the bridge has a subnet in family f.
func (b Bridge) hasFamily(f network.Family) bool {
	return slices.ContainsFunc(b.Subnets[:], func(s BridgeSubnet) bool {
		return s.Prefix.IsValid() && network.FamilyOf(s.Prefix.Addr()) == f
	})
}

// hasIPv6 reports whether the kernel has IPv6 in the calling thread's namespace.
func hasIPv6() (bool, error) {
	_, err := os.Stat("/proc/sys/net/ipv6")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
