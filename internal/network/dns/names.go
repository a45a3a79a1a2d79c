// Package dns answers containers' questions for names: those of other containers from a table, all others by asking
// the name servers of the host or of the container.
//
// It decides who may see which name, what an answer says, and when a question goes on to another server. The table is a
// value that its user makes anew from the state of the network, so that it cannot go stale. It owns the sockets that it
// is given. It never touches a namespace or a rule: how packets to 127.0.0.11 reach those sockets is package overlay's.
package dns

import (
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Record says what some addresses are called on one network.
type Record struct {
	Network     string // its ID
	NetworkName string
	// Names are of equal worth, but an address is called by the first.
	Names []string
	// Addrs are what the names stand for; with none, the names are known all the same.
	Addrs []netip.Addr
}

// Names is a table of names. It does not change.
type Names struct {
	zones map[string]*zone // by the network's ID
}

// zone is the names of one network.
type zone struct {
	name  string // the network's, in lower case
	addrs map[string][]netip.Addr
	names map[netip.Addr]string
}

// NewNames makes a table. A name that several records of one network have stands for all their addresses; a name is
// the same in upper and lower case.
func NewNames(records []Record) *Names {
	n := &Names{zones: map[string]*zone{}}
	for _, r := range records {
		z := n.zones[r.Network]
		if z == nil {
			z = &zone{strings.ToLower(r.NetworkName), map[string][]netip.Addr{}, map[netip.Addr]string{}}
			n.zones[r.Network] = z
		}

		for i, name := range r.Names {
			if i > 0 && slices.Contains(r.Names[:i], name) {
				continue
			}

			name = strings.ToLower(name)
			have, known := z.addrs[name]
			if !known {
				have = []netip.Addr{}
			}

			for _, a := range r.Addrs {
				if !slices.Contains(have, a) {
					have = append(have, a)
				}
			}

			z.addrs[name] = have
		}

		for _, a := range r.Addrs {
			if len(r.Names) > 0 && z.names[a] == "" {
				z.names[a] = r.Names[0] + "." + r.NetworkName
			}
		}
	}

	return n
}

// Join makes one table of several that have no network in common. It costs little, however many names there are.
func Join(parts ...*Names) *Names {
	n := &Names{zones: map[string]*zone{}}
	for _, p := range parts {
		maps.Copy(n.zones, p.zones)
	}
	return n
}

// View is what a container may see.
type View struct {
	// Networks are the IDs of those that it is on. If several know a name, the first answers.
	Networks []string
	// Subnets are these networks': nobody else knows names of their addresses.
	Subnets []netip.Prefix
	// Links are names that only this container has for others.
	Links map[string]string
	// Upstreams are asked for names that no container has, in order.
	Upstreams Upstreams
}

// Lookup returns the addresses of a name as the asker sees it, and whether there is such a name. A name may be followed
// by a dot and the name of one of the asker's networks.
func (n *Names) Lookup(view *View, name string) (addrs []netip.Addr, known bool) {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	for alias, to := range view.Links {
		if strings.ToLower(alias) == name {
			name = strings.ToLower(to)
			break
		}
	}

	var zones []*zone
	for _, id := range view.Networks {
		if z := n.zones[id]; z != nil {
			if addrs, known = z.addrs[name]; known {
				return addrs, true
			}

			zones = append(zones, z)
		}
	}

	for i := range name {
		if name[i] != '.' {
			continue
		}

		for _, z := range zones {
			if addrs, known = z.addrs[name[:i]]; known && z.name == name[i+1:] {
				return addrs, true
			}
		}
	}

	return nil, false
}

// reverseLookup returns the name of an address as the asker sees it, "" if it has none. own says that the address is of one of
// the asker's networks, so that nobody else is to be asked.
func (n *Names) reverseLookup(view *View, addr netip.Addr) (name string, authoritative bool) {
	for _, id := range view.Networks {
		if z := n.zones[id]; z != nil && z.names[addr] != "" {
			return z.names[addr], true
		}
	}
	return "", slices.ContainsFunc(view.Subnets, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// parseReverseName reads the name of a question for an address: 4.3.2.1.in-addr.arpa, or the 32 hexadecimal digits of one of IPv6
// in front of ip6.arpa, the last first.
func parseReverseName(name string) (netip.Addr, bool) {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	labels, isIPv4 := strings.CutSuffix(name, ".in-addr.arpa")
	labels, isIPv6 := strings.CutSuffix(labels, ".ip6.arpa")
	parts := strings.Split(labels, ".")
	slices.Reverse(parts)
	switch {
	case isIPv4:
		a, err := netip.ParseAddr(strings.Join(parts, "."))
		return a, err == nil && a.Is4()
	case isIPv6:
		b, err := hex.DecodeString(strings.Join(parts, ""))
		if err != nil || len(parts) != 32 || len(b) != 16 {
			return netip.Addr{}, false
		}

		return netip.AddrFrom16([16]byte(b)), true
	}

	return netip.Addr{}, false
}
