package balance

import (
	"cmp"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// vxlanPort is the UDP port of VXLAN (RFC 7348), for a ruleset that has no tunnels.
const vxlanPort = 4789

var (
	// packetVNI is the network of a VXLAN packet: three bytes behind the UDP header and VXLAN's flags.
	packetVNI = rule.Transport(12, 3)
	// packetPort is the key of a published port.
	packetPort = rule.Join(rule.Protocol, rule.DestPort)
	// inAndOut is the key of a pair of interfaces.
	inAndOut = rule.Join(rule.InName, rule.OutName)
)

// addHostRules adds the sets, empty, and the rules that apply with or without a swarm.
func (w writer) addHostRules(s State) {
	for _, set := range slices.Concat(w.ofContainers(), w.ofTunnels()) {
		w.AddSet(set)
	}

	tunnel := rule.Name(s.Tunnel)
	w.guardLoopback(tunnel)
	w.guardTunnels(s)
	w.isolateNetworks(rule.Name(s.Bridge), tunnel)
	w.publishHostPorts()
	w.translateSources(tunnel)
}

// guardLoopback closes the host's loopback services to containers and nodes. Bridges and the tunnel have
// route_localnet so that 127.0.0.1:PORT works, which alone would open them.
func (w writer) guardLoopback(tunnel []byte) {
	w.AddBaseChain("loopback", ruleset.Filter(ruleset.Prerouting, ruleset.Raw), []rule.Rule{
		{rule.InName.In(w.bridges), w.DestWithin(w.loopback), rule.Drop},
		{rule.InName.Is(tunnel), w.DestWithin(w.loopback), rule.Drop},
	})
}

func toTunnelPort(s State) rule.Part {
	return rule.All(rule.UDP, rule.DestPort.Is(rule.Port(cmp.Or(s.TunnelPort, vxlanPort))))
}

// guardTunnels accepts VXLAN, which has no authentication, only from the network's own nodes. Tracking it would waste
// time. Matching on the VNI leaves other programs' VXLAN traffic on the same port alone.
func (w writer) guardTunnels(s State) {
	ours := rule.All(toTunnelPort(s), packetVNI.In(w.vnis))

	w.AddChain("network-in", []rule.Rule{
		{rule.Join(w.Source(), packetVNI).NotIn(w.senders), rule.Drop},
		{rule.NoTrack},
	})
	w.AddBaseChain("networks-in", ruleset.Filter(ruleset.Prerouting, ruleset.Raw), []rule.Rule{
		{ours, rule.InName.In(w.bridges), rule.Drop}, // masquerading would give it this node's address
		{ours, rule.MayBeToHost, rule.Jump("network-in")},
	})
	w.AddBaseChain("networks-out", ruleset.Filter(ruleset.Output, ruleset.Raw), []rule.Rule{
		{ours, rule.NoTrack},
	})
}

// isolateNetworks makes containers reachable only through published ports, and keeps networks from each other.
func (w writer) isolateNetworks(bridge, tunnel []byte) {
	fromTunnel, toTunnel := rule.InName.Is(tunnel), rule.OutName.Is(tunnel)
	fromBridges, toBridges := rule.InName.In(w.bridges), rule.OutName.In(w.bridges)
	icmp := w.List(rule.TypeProtocol, []byte{unix.IPPROTO_ICMP}, []byte{unix.IPPROTO_ICMPV6})

	w.AddChain("own-address", []rule.Rule{
		{rule.OutName.In(w.routed), rule.Accept},
		{inAndOut.In(w.trusted), rule.Accept},
	})
	w.AddChain("mesh-forward", nil) // see closeMesh
	w.AddBaseChain("forward", ruleset.Filter(ruleset.Forward, ruleset.Filtering-1), []rule.Rule{
		// Containers on one bridge may talk if it allows that. Nothing else enters or leaves an internal one.
		{inAndOut.In(w.together), w.Dest().In(w.subnets), rule.Accept},
		{inAndOut.In(w.together), w.Dest().In(w.Subnets(w.Family, w.linkScope...)), rule.Accept},
		{rule.InName.In(w.internal), rule.Drop},
		{rule.OutName.In(w.internal), rule.Drop},

		// Packets from the tunnel have passed changeAdmissions. They go to a local container or are dropped, so that
		// they cannot loop between two nodes that disagree about where a task runs.
		{fromTunnel, toTunnel, rule.Drop},
		{fromTunnel, toBridges, rule.OutName.IsNot(bridge), rule.Drop},
		{fromTunnel, rule.Accept},

		// Replies pass, as do connections to published ports and to what a bridge opens at its own addresses.
		{rule.Redirected, rule.Accept},
		{rule.InName.Is(bridge), rule.OutName.Is(bridge), rule.Drop}, // even a connection from before the isolation
		{rule.Known, rule.Accept},
		{rule.Join(w.Dest(), packetPort).In(w.direct), rule.Jump("own-address")},
		{rule.OutName.In(w.routed), rule.Protocol.In(icmp), rule.Accept},
		{rule.Jump("mesh-forward")},

		// Containers reach the outside, but not each other's networks. The outside reaches only open bridges.
		{fromBridges, toBridges, rule.Drop},
		{fromBridges, rule.Accept},
		{rule.OutName.In(w.open), rule.Accept},
		{toBridges, rule.Drop},
		{toTunnel, rule.Drop},
	})
}

// publishHostPorts forwards containers' host ports. They take precedence over the routing mesh, so a container keeps
// its port on this node if a service publishes the same one later.
func (w writer) publishHostPorts() {
	hasPorts := func() rule.Part {
		return rule.Protocol.In(w.List(rule.TypeProtocol,
			[]byte{unix.IPPROTO_TCP}, []byte{unix.IPPROTO_UDP}, []byte{unix.IPPROTO_SCTP}))
	}

	w.AddChain("publish", []rule.Rule{
		{hasPorts(), w.DNAT(rule.Join(w.Dest(), packetPort).Map(w.bound))},
		{hasPorts(), w.DNAT(packetPort.Map(w.published))},
	})
	w.AddBaseChain("publish-in", ruleset.NAT(ruleset.Prerouting, ruleset.DestNAT-1), []rule.Rule{
		{rule.ToHost, rule.Jump("publish")},
	})
	w.AddBaseChain("publish-out", ruleset.NAT(ruleset.Output, ruleset.DestNAT-1), []rule.Rule{
		{w.toItself, rule.Jump("publish")},
	})

	// Hairpin NAT. A container would otherwise reply to its neighbor directly, or to its own 127.0.0.1.
	w.AddBaseChain("publish-back", ruleset.NAT(ruleset.Postrouting, ruleset.SourceNAT-1), []rule.Rule{
		{rule.OutName.In(w.bridges), rule.Redirected, w.Source().In(w.subnets), rule.Masquerade},
		{rule.OutName.In(w.bridges), rule.Redirected, w.SourceWithin(w.loopback), rule.Masquerade},
	})
}

// translateSources gives containers' connections to the outside an address of the host.
func (w writer) translateSources(tunnel []byte) {
	w.AddBaseChain("egress", ruleset.NAT(ruleset.Postrouting, ruleset.SourceNAT), []rule.Rule{
		{rule.OutName.In(w.bridges), rule.Accept},
		{rule.OutName.IsNot(tunnel), w.SNAT(w.Source().Map(w.sources))},
		{w.Source().In(w.masqueraded), rule.OutName.IsNot(tunnel), rule.Masquerade},
	})
}
