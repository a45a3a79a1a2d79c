package balance

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// writer adds changes of one family's table to a batch.
type writer struct {
	ruleset.Writer
	*family
}

func (f *family) in(b *ruleset.Batch) writer { return writer{b.In(f.table()), f} }

// removal returns the batch that deletes our tables.
func (t *Table) removal() *ruleset.Batch {
	b := &ruleset.Batch{}
	for _, table := range t.tables() {
		b.In(table).DeleteTable()
	}
	return b
}

// replacement returns the batch that replaces our tables with the ruleset for s.
func (t *Table) replacement(s State) *ruleset.Batch {
	b, e := t.removal(), elementsOf(s)
	for _, f := range s.families() {
		w := f.in(b)
		w.AddTable()
		w.addHostRules(s)
		w.addBridges(s.Bridges)
		if s.mesh(f.IP) != nil {
			w.addMeshRules(s)
			if !t.lacksRewrites {
				w.clampSegments(s)
			}
			w.AddElements(f.connections, t.countersToKeep(f, f.connections))
		}

		w.changeElements(familyElements{}, e.byFamily[f.IP])
		w.changeEgress(State{}, s, s.mesh(f.IP) != nil)
		w.changePortLists(State{}, s)
		w.changeAdmissions(State{}, s)
		w.changeOverlaps(State{}, s)
		for _, set := range f.dropSets(s) {
			w.AddElements(set, t.countersToKeep(f, set))
		}
	}

	if s.Mesh != nil {
		w := b.In(tunnelTable)
		w.AddTable()
		w.AddSet(peers)
		if !t.lacksRewrites {
			addTunnelRules(w, s.Tunnel)
		}
		changeMap(w, peers, nil, e.peers, rule.Number, hwAddr.encode)
	}

	return b
}

// difference returns the batch that turns the ruleset for old into that for want. They must have the same rules.
func difference(old, want State) *ruleset.Batch {
	b, families := &ruleset.Batch{}, want.families()
	for _, f := range families {
		f.in(b).changeAdmissions(old, want) // these depend on both the tasks and the ports
	}

	old, want = withoutEqualParts(old, want)
	from, to := elementsOf(old), elementsOf(want)
	for _, f := range families {
		w := f.in(b)
		w.changeElements(from.byFamily[f.IP], to.byFamily[f.IP])
		w.changeEgress(old, want, want.mesh(f.IP) != nil)
		w.changePortLists(old, want)
		w.changeOverlaps(old, want)
	}

	changeMap(b.In(tunnelTable), peers, from.peers, to.peers, rule.Number, hwAddr.encode)
	return b
}

// withoutEqualParts returns both states without the tunnels, lists, nodes or ports if those are equal. No set is
// filled from two of these, so the difference stays the same.
func withoutEqualParts(a, b State) (State, State) {
	if slices.Equal(a.Tunnels, b.Tunnels) {
		a.Tunnels, b.Tunnels = nil, nil
	}
	if slices.Equal(a.PortLists, b.PortLists) {
		a.PortLists, b.PortLists = nil, nil
	}
	if slices.Equal(a.Egress, b.Egress) {
		a.Egress, b.Egress = nil, nil
	}

	a.Mesh, b.Mesh = meshesWithoutEqualParts(a.Mesh, b.Mesh)
	a.Mesh6, b.Mesh6 = meshesWithoutEqualParts(a.Mesh6, b.Mesh6)
	return a, b
}

func meshesWithoutEqualParts(a, b *network.Ingress) (*network.Ingress, *network.Ingress) {
	if a == nil || b == nil {
		return a, b
	}

	m, n := *a, *b
	if slices.Equal(m.Nodes, n.Nodes) && slices.Equal(m.HostAddrs, n.HostAddrs) {
		m.Nodes, n.Nodes = nil, nil
		m.HostAddrs, n.HostAddrs = nil, nil
	}

	if slices.EqualFunc(m.Ports, n.Ports, network.Port.Equal) {
		m.Ports, n.Ports = nil, nil
	}

	return &m, &n
}

// hostUpdate returns the batch that replaces the bridges, published ports and egress limits in the kernel's ruleset,
// and keeps its tunnels, routing mesh and lists of ports.
func (t *Table) hostUpdate(s State) (*ruleset.Batch, error) {
	s.Tunnels, s.Mesh, s.Mesh6 = nil, nil, nil
	b, e := &ruleset.Batch{}, elementsOf(s)

	for _, f := range []*family{ip4, ip6} {
		if f == ip6 && !t.ipv6 {
			continue
		}

		w := f.in(b)
		exists, err := t.conn.HasChain(f.table(), "networks-in")
		switch {
		case err != nil:
			return nil, err
		case exists:
			if err := t.emptyContainerSets(w); err != nil {
				return nil, err
			}
		case slices.Contains(s.families(), f):
			w.DeleteTable()
			w.AddTable()
			w.addHostRules(s)
			w.changePortLists(State{}, s)
		default:
			continue
		}

		w.addBridges(s.Bridges)
		w.changeElements(familyElements{}, e.byFamily[f.IP])
		if err := t.replaceEgress(w, s); err != nil {
			return nil, err
		}
	}

	return b, nil
}

// replaceEgress replaces the egress limits in a table of an earlier daemon, which may have had none.
func (t *Table) replaceEgress(w writer, s State) error {
	hasLimits, err := t.conn.HasSet(w.table(), w.egressLists.Name)
	if err != nil {
		return err
	}
	if hasLimits {
		w.FlushSet(w.egressLists)
	}

	hasNodes, err := t.conn.HasSet(w.table(), w.nodes.Name)
	w.changeEgress(State{}, s, hasNodes)
	return err
}

// emptyContainerSets flushes the sets that describe containers. It adds those that an older daemon's ruleset lacks,
// though no rule uses them until the next full rewrite.
func (t *Table) emptyContainerSets(w writer) error {
	for _, set := range w.ofContainers() {
		switch exists, err := t.conn.HasSet(w.table(), set.Name); {
		case err != nil:
			return err
		case exists:
			w.FlushSet(set)
		default:
			w.AddSet(set)
		}
	}

	return nil
}

// addBridges fills the sets that describe bridges. They change too rarely to be worth updating incrementally.
func (w writer) addBridges(bridges []Bridge) {
	add := func(when bool, set rule.Set, key ...[]byte) {
		if when {
			w.AddElements(set, []rule.Element{{Key: rule.Values(key...)}})
		}
	}

	subnets, masqueraded, sources := map[netip.Prefix][]byte{}, map[netip.Prefix][]byte{}, map[netip.Prefix][]byte{}
	for _, b := range bridges {
		name := rule.Name(b.Name)
		add(true, w.bridges, name)
		add(b.ICC, w.together, name, name)
		add(b.Internal, w.internal, name)
		for trusted := range strings.SplitSeq(b.Trusted, ":") {
			add(trusted != "", w.trusted, rule.Name(trusted), name)
		}

		for _, s := range b.Subnets {
			if !s.Prefix.IsValid() || network.FamilyOf(s.Prefix.Addr()) != w.IP {
				continue
			}

			add(s.Routed, w.routed, name)
			add(s.Unprotected, w.open, name)
			subnets[s.Prefix] = nil
			switch {
			case s.Masquerade && s.Source.IsValid():
				sources[s.Prefix] = s.Source.AsSlice()
			case s.Masquerade:
				masqueraded[s.Prefix] = nil
			}
		}
	}

	w.AddElements(w.subnets, rule.Ranges(subnets))
	w.AddElements(w.masqueraded, rule.Ranges(masqueraded))
	w.AddElements(w.sources, rule.Ranges(sources))
}

// changeElements writes the difference between two states of a table's elements and port chains.
func (w writer) changeElements(old, want familyElements) {
	target := func(a netip.AddrPort) []byte { return rule.Values(a.Addr().AsSlice(), rule.Port(a.Port())) }
	changeMap(w.Writer, w.published, old.published, want.published, portKey.encode, target)
	changeMap(w.Writer, w.bound, old.bound, want.bound, boundKey.encode, target)
	changeSet(w.Writer, w.direct, old.direct, want.direct, boundKey.encode)

	sender := func(t Tunnel) []byte { return rule.Values(t.From.AsSlice(), vni(t.VNI).encode()) }
	changeSet(w.Writer, w.vnis, old.vnis, want.vnis, vni.encode)
	changeSet(w.Writer, w.senders, old.senders, want.senders, sender)

	zone := func(z uint16) []byte { return binary.NativeEndian.AppendUint16(nil, z) }
	changeMap(w.Writer, w.zones, old.zones, want.zones, hwAddr.encode, zone)
	changeMap(w.Writer, w.marks, old.marks, want.marks, zone, rule.Number)
	changeSet(w.Writer, w.nodes, old.nodes, want.nodes, netip.Addr.AsSlice)
	changeSet(w.Writer, w.closed, old.closed, want.closed, portKey.encode)
	changeSet(w.Writer, w.masked, old.masked, want.masked, netip.Addr.AsSlice)
	w.beginGaps(old, want)
	w.changePorts(old, want)
}

// beginGaps starts the timeout of each port that has a new gap.
func (w writer) beginGaps(old, want familyElements) {
	var begun []rule.Element
	for port, g := range want.waiting {
		if old.waiting[port] != g {
			begun = append(begun, rule.Element{Key: port.encode(), Timeout: g.Length})
		}
	}

	w.DiscardElements(w.waiting, begun) // what an earlier gap has left
	w.AddElements(w.waiting, begun)
}

// changePorts writes the changes to the map of published ports and to their chains.
func (w writer) changePorts(old, want familyElements) {
	var changed []string
	for name, c := range want.chains {
		if prev := old.chains[name]; prev == nil || !prev.sameRules(c) {
			changed = append(changed, name)
		}
	}

	slices.Sort(changed) // for whoever lists them
	for _, name := range changed {
		if old.chains[name] == nil {
			w.AddChain(name, nil)
		} else {
			w.FlushChain(name)
		}

		w.AddRules(name, w.portRules(want.chains[name]))
	}

	writeChanges(w.Writer, w.ports, old.ports, want.ports, func(p portKey, chain string) rule.Element {
		return rule.Element{Key: p.encode(), Goto: chain}
	})

	for name := range old.chains {
		if want.chains[name] == nil {
			w.DeleteChain(name)
		}
	}
}

func changeSet[K comparable](w ruleset.Writer, s rule.Set, old, want map[K]struct{}, key func(K) []byte) {
	writeChanges(w, s, old, want, func(k K, _ struct{}) rule.Element { return rule.Element{Key: key(k)} })
}

func changeMap[K, V comparable](
	w ruleset.Writer,
	s rule.Set,
	old, want map[K]V,
	key func(K) []byte,
	value func(V) []byte,
) {
	writeChanges(w, s, old, want, func(k K, v V) rule.Element { return rule.Element{Key: key(k), Value: value(v)} })
}

// writeChanges deletes the elements that are gone or different, and then adds those that are new or different.
func writeChanges[K, V comparable](w ruleset.Writer, s rule.Set, old, want map[K]V, encode func(K, V) rule.Element) {
	onlyIn := func(some, others map[K]V) (elements []rule.Element) {
		for k, v := range some {
			if other, ok := others[k]; !ok || other != v {
				elements = append(elements, encode(k, v))
			}
		}
		return elements
	}

	w.DeleteElements(s, onlyIn(old, want))
	w.AddElements(s, onlyIn(want, old))
}
