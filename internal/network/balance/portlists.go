package balance

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// publishedCheckpoint drops the packets to a published port whose source is not on its list. It sees every packet of a
// client, so a change also cuts open connections.
//
// It stands behind the translation, and so cannot close a port that a process of the host has, such as SSH's.
func (w writer) publishedCheckpoint(s State) checkpoint[subnets] {
	port := rule.Join(rule.Protocol, rule.OriginalDestPort)
	c, check := w.portCheckpoint(s, ruleset.Forward, port, w.publishedLists, w.publishedDrops)
	c.rules = []rule.Rule{
		{rule.Reply, rule.Accept},
		{rule.OutName.IsNot(rule.Name(s.Bridge)), rule.OutName.IsNot(rule.Name(s.Tunnel)), rule.Accept},
		{rule.Redirected, check},
	}
	return c
}

// listenerCheckpoint does the same for the ports of the edge and the console. It does not rely on their connections
// being tracked.
func (w writer) listenerCheckpoint(s State) checkpoint[subnets] {
	c, check := w.portCheckpoint(s, ruleset.Input, packetPort, w.listenerLists, w.listenerDrops)
	c.rules = []rule.Rule{
		{rule.InName.Is(rule.Name("lo")), rule.Accept},
		{rule.Reply, rule.Accept},
		{check},
	}
	return c
}

// portCheckpoint returns a checkpoint without its base chain's rules, and the action by which they check a packet.
//
// A list's chain only accepts, since the kernel walks every rule whenever the table changes. A packet that it
// does not accept returns to the chain that counts and drops.
func (w writer) portCheckpoint(
	s State, point uint32, port rule.Field, lists, drops rule.Set,
) (checkpoint[subnets], rule.Part) {
	healthChains, healthRules := w.answerHealthChecks(lists.Name, s.HealthCheckers)
	find := namedChain{lists.Name + "-find", append(forEachProtocol(port.Dispatch(lists)), rule.Rule{rule.Accept})}
	check := namedChain{lists.Name + "-check", slices.Concat(
		[]rule.Rule{{rule.Jump(find.name)}},
		healthRules,
		forEachProtocol(port.CountIn(drops)),
		[]rule.Rule{{rule.Drop}}, // a rule of its own, since a full set ends the one that counts
	)}

	return checkpoint[subnets]{
		sets:      []rule.Set{lists, drops},
		hook:      ruleset.Filter(point, ruleset.Filtering-2),
		helpers:   append(healthChains, find, check),
		listRules: w.acceptSources,
	}, rule.Goto(check.name)
}

// maxPlainSubnets is the length of the longest list that gets no set. The kernel's time to load sets grows with the
// square of their number.
const maxPlainSubnets = 4

func (w writer) acceptSources(from subnets) (rules []rule.Rule) {
	if len(from) > maxPlainSubnets {
		return []rule.Rule{{w.Source().In(w.Subnets(w.Family, from...)), rule.Accept}}
	}

	for _, subnet := range from {
		rules = append(rules, rule.Rule{w.SourceWithin(subnet), rule.Accept})
	}
	return rules
}

// subnets is what a port's list admits in one family.
type subnets []netip.Prefix

// String implements [fmt.Stringer].
func (s subnets) String() string { return fmt.Sprint([]netip.Prefix(s)) }

// forEachProtocol returns a rule for each protocol with ports. Without one, nft could list a rule with
// [rule.OriginalDestPort], but not load it again.
func forEachProtocol(parts ...rule.Part) (rules []rule.Rule) {
	for _, number := range slices.Sorted(maps.Values(protocols)) {
		rules = append(rules, rule.Rule{rule.Protocol.Is([]byte{number}), rule.All(parts...)})
	}
	return rules
}

// listsByPort returns the lists of the listeners, or of the published ports. Of two for one port, the later counts.
func (f *family) listsByPort(all []network.PortList, ofListeners bool) map[string]subnets {
	lists := map[string]subnets{}
	for _, l := range all {
		if l.IsListener == ofListeners {
			lists[string(portKey{l.Port.Protocol, uint16(l.Port.Port)}.encode())] = f.ownSubnets(l.From.Subnets())
		}
	}
	return lists
}

// changePortLists writes the difference between the lists of two states.
func (w writer) changePortLists(old, want State) {
	w.publishedCheckpoint(want).change(w, w.listsByPort(old.PortLists, false), w.listsByPort(want.PortLists, false))
	w.listenerCheckpoint(want).change(w, w.listsByPort(old.PortLists, true), w.listsByPort(want.PortLists, true))
}

// dropSets returns the sets that count dropped packets in the ruleset for s.
func (f *family) dropSets(s State) (sets []rule.Set) {
	if slices.ContainsFunc(s.PortLists, func(l network.PortList) bool { return !l.IsListener }) {
		sets = append(sets, f.publishedDrops)
	}
	if slices.ContainsFunc(s.PortLists, func(l network.PortList) bool { return l.IsListener }) {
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
