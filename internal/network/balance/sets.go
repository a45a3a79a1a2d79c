package balance

import (
	"time"

	"shoal.dev/shoal/internal/network/rule"
)

// sets describes the sets and maps of one family's table.
//
// A daemon of another version fills those of [sets.ofContainers] while it starts, so their names and types must stay.
type sets struct {
	// The local networks: all bridges, bridges with inter-container communication (each paired with itself), internal
	// bridges, all subnets, the masqueraded subnets, and those with a configured SNAT address.
	bridges, together, internal, subnets, masqueraded, sources rule.Set
	// Direct access to container addresses. The ports in direct are open to all sources on routed bridges, and to
	// trusted interfaces on others. On bridges in open, every port is reachable.
	direct, routed, trusted, open rule.Set
	// Containers' host ports, on one host address and on all.
	bound, published rule.Set

	// The VNIs of this host's networks, and the nodes that may send on each.
	vnis, senders rule.Set

	// A node's tunnel MAC address maps to a conntrack zone, and the zone to the mark that routes replies back to it.
	zones, marks rule.Set
	// The nodes' own addresses.
	nodes rule.Set
	// Published ports with backends, which lead to a chain that picks one, and published ports without.
	ports, closed rule.Set
	// The ports without backends whose connections wait. An element stays until its timeout, so that the waiting cannot
	// outlive the daemon. Only the chain of a port in a gap looks at it.
	waiting rule.Set
	// Tasks whose service asks for masqueraded clients.
	masked rule.Set
	// The number of new connections by local task, which packets fill in.
	connections rule.Set

	// The maps of the checkpoints, and the packets that they have dropped by port.
	publishedLists, listenerLists, egressLists rule.Set
	admissions, overlaps                       rule.Set
	publishedDrops, listenerDrops              rule.Set
}

// peers maps the mark of a reply to the MAC address of the node that it returns to. It is in tunnelTable.
var peers = rule.Set{Name: "peers", Key: rule.TypeMark, Value: rule.TypeMAC}

// setsOf returns the sets of a family.
func setsOf(f rule.Family) sets {
	addr := f.Addr
	name, names := rule.TypeName, rule.Tuple(rule.TypeName, rule.TypeName)
	port := rule.Tuple(rule.TypeProtocol, rule.TypePort)
	addrPort := rule.Tuple(addr, rule.TypeProtocol, rule.TypePort)
	target := rule.Tuple(addr, rule.TypePort)
	drops := func(name string) rule.Set {
		return rule.Set{
			Name:    name,
			Key:     port,
			Dynamic: 65535,
			Timeout: 24 * time.Hour,
		}
	}

	return sets{
		bridges:     rule.Set{Name: "bridges", Key: name},
		together:    rule.Set{Name: "together", Key: names},
		internal:    rule.Set{Name: "internal", Key: name},
		subnets:     rule.Set{Name: "subnets", Key: addr, Ranges: true},
		masqueraded: rule.Set{Name: "masqueraded", Key: addr, Ranges: true},
		sources: rule.Set{
			Name:   "sources",
			Key:    addr,
			Value:  addr,
			Ranges: true,
		},
		direct:    rule.Set{Name: "direct", Key: addrPort},
		routed:    rule.Set{Name: "routed", Key: name},
		trusted:   rule.Set{Name: "trusted", Key: names},
		open:      rule.Set{Name: "open", Key: name},
		bound:     rule.Set{Name: "bound", Key: addrPort, Value: target},
		published: rule.Set{Name: "published", Key: port, Value: target},

		vnis: rule.Set{Name: "vnis", Key: rule.TypeThreeBytes, Typeof: []rule.Field{packetVNI}},
		// An old nft aborts when it lists a tuple with a number, so this claims an IPv4 address instead of the VNI.
		senders: rule.Set{
			Name:   "senders",
			Key:    rule.Tuple(addr, rule.IPv4.Addr),
			Typeof: []rule.Field{rule.Join(f.Source(), packetVNI)},
		},

		zones: rule.Set{
			Name:   "zones",
			Key:    rule.TypeMAC,
			Value:  rule.TypeZone,
			Typeof: []rule.Field{rule.SourceMAC, rule.Zone},
		},
		marks: rule.Set{
			Name:   "marks",
			Key:    rule.TypeZone,
			Value:  rule.TypeMark,
			Typeof: []rule.Field{rule.Zone, rule.Mark},
		},
		nodes:   rule.Set{Name: "nodes", Key: addr},
		ports:   rule.Set{Name: "ports", Key: port, Value: rule.TypeVerdict},
		closed:  rule.Set{Name: "closed", Key: port},
		waiting: rule.Set{Name: "waiting", Key: port, Timeout: time.Minute},
		masked:  rule.Set{Name: "masked", Key: addr},
		connections: rule.Set{
			Name:    "connections",
			Key:     addr,
			Dynamic: 65535,
			Timeout: 10 * time.Minute,
		},

		publishedLists: rule.Set{Name: "published-from", Key: port, Value: rule.TypeVerdict},
		listenerLists:  rule.Set{Name: "listener-from", Key: port, Value: rule.TypeVerdict},
		egressLists:    rule.Set{Name: "egress-to", Key: addr, Value: rule.TypeVerdict},
		admissions:     rule.Set{Name: "admission", Key: addr, Value: rule.TypeVerdict},
		overlaps:       rule.Set{Name: "overlap", Key: addr, Value: rule.TypeVerdict},
		publishedDrops: drops("published-drops"),
		listenerDrops:  drops("listener-drops"),
	}
}

// ofContainers returns the sets that describe bridges and containers' published ports.
func (s *sets) ofContainers() []rule.Set {
	return []rule.Set{
		s.bridges, s.together, s.internal, s.subnets, s.masqueraded, s.sources,
		s.direct, s.routed, s.trusted, s.open, s.bound, s.published,
	}
}

func (s *sets) ofTunnels() []rule.Set { return []rule.Set{s.vnis, s.senders} }

// ofMesh returns the sets that exist only with a routing mesh, except connections and waiting.
func (s *sets) ofMesh() []rule.Set {
	return []rule.Set{s.zones, s.marks, s.nodes, s.ports, s.closed, s.masked}
}
