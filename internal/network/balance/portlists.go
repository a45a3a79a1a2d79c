package balance

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// publishedCheckpoint drops the packets to a published port whose source is not on its list. It sees every packet of a
// client, so a change also cuts open connections.
//
// It stands behind the translation, and so cannot close a port that a process of the host has, such as SSH's.
func (w writer) publishedCheckpoint(s State) checkpoint[reach.Sources] {
	port := rule.Join(rule.Protocol, rule.OriginalDestPort)
	c := w.portCheckpoint(ruleset.Forward, port, w.publishedLists, w.publishedDrops)
	c.rules = []rule.Rule{{rule.Reply, rule.Accept}}
	for _, device := range []string{s.Bridge, s.Tunnel} {
		toTask := rule.All(rule.Redirected, rule.OutName.Is(rule.Name(device)))
		c.rules = append(c.rules, forEachProtocol(toTask, port.Dispatch(w.publishedLists))...)
	}
	return c
}

// listenerCheckpoint does the same for the ports of the edge and the console. It does not rely on their connections
// being tracked.
func (w writer) listenerCheckpoint() checkpoint[reach.Sources] {
	c := w.portCheckpoint(ruleset.Input, packetPort, w.listenerLists, w.listenerDrops)
	c.rules = []rule.Rule{
		{rule.InName.Is(rule.Name("lo")), rule.Accept},
		{rule.Reply, rule.Accept},
		{packetPort.Dispatch(w.listenerLists)},
	}
	return c
}

func (w writer) portCheckpoint(point uint32, port rule.Field, lists, drops rule.Set) checkpoint[reach.Sources] {
	return checkpoint[reach.Sources]{
		sets: []rule.Set{lists, drops},
		hook: ruleset.Filter(point, ruleset.Filtering-2),
		listRules: func(from reach.Sources) (rules []rule.Rule) {
			if subnets := w.ownSubnets(from.Subnets()); len(subnets) > 0 {
				rules = append(rules, rule.Rule{w.Source().In(w.Subnets(w.Family, subnets...)), rule.Accept})
			}
			rules = append(rules, forEachProtocol(port.CountIn(drops))...)
			return append(rules, rule.Rule{rule.Drop}) // a rule of its own, since a full set ends the one that counts
		},
	}
}

// forEachProtocol returns a rule for each protocol with ports. Without one, nft could list a rule with
// [rule.OriginalDestPort], but not load it again.
func forEachProtocol(parts ...rule.Part) (rules []rule.Rule) {
	for _, number := range slices.Sorted(maps.Values(protocols)) {
		rules = append(rules, rule.Rule{rule.Protocol.Is([]byte{number}), rule.All(parts...)})
	}
	return rules
}

// listsByPort returns the lists of the listeners, or of the published ports. Of two for one port, the later counts.
func listsByPort(all []network.PortList, ofListeners bool) map[string]reach.Sources {
	lists := map[string]reach.Sources{}
	for _, l := range all {
		if l.IsListener == ofListeners && protocols[l.Port.Protocol] != 0 {
			lists[string(portKey{l.Port.Protocol, uint16(l.Port.Port)}.encode())] = l.From
		}
	}
	return lists
}

// changePortLists writes the difference between the lists of two states.
func (w writer) changePortLists(old, want State) {
	w.publishedCheckpoint(want).change(w, listsByPort(old.PortLists, false), listsByPort(want.PortLists, false))
	w.listenerCheckpoint().change(w, listsByPort(old.PortLists, true), listsByPort(want.PortLists, true))
}

// dropSets returns the sets that count dropped packets in the ruleset for s.
func (f *family) dropSets(s State) (sets []rule.Set) {
	if len(listsByPort(s.PortLists, false)) > 0 {
		sets = append(sets, f.publishedDrops)
	}
	if len(listsByPort(s.PortLists, true)) > 0 {
		sets = append(sets, f.listenerDrops)
	}
	return sets
}

// DroppedPackets returns how many packets the ports' lists have dropped, with an entry for each address family. A
// counter restarts after a day without one.
func (t *Table) DroppedPackets() (drops []network.PortDrops, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.have == nil {
		return nil, errors.New("the node has not loaded its rules")
	}

	names := map[byte]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp", unix.IPPROTO_SCTP: "sctp"}
	for _, f := range t.have.families() {
		for _, set := range f.dropSets(*t.have) {
			counters, err := t.conn.Elements(f.table(), set)
			if err != nil {
				return nil, err
			}

			for _, e := range counters { // see portKey.encode
				port := network.HostPort{Protocol: names[e.Key[0]], Port: uint32(binary.BigEndian.Uint16(e.Key[4:]))}
				drops = append(drops, network.PortDrops{Port: port, Packets: e.Packets})
			}
		}
	}

	return drops, nil
}
