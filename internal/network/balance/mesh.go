package balance

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// icmp6NoRoute is the ICMPv6 code "no route to destination" (RFC 4443).
const icmp6NoRoute = 0

// addMeshRules adds the sets, empty, and the rules of the routing mesh, except the chains of its ports.
func (w writer) addMeshRules(s State) {
	for _, set := range append(w.ofMesh(), w.connections, w.waiting) {
		w.AddSet(set)
	}

	subnet := s.mesh(w.IP).Subnet
	bridge, tunnel := rule.Name(s.Bridge), rule.Name(s.Tunnel)

	// Each entry node has its own zone, in the original direction only, because a client may use one source port to
	// reach the same task through two nodes at once.
	w.AddBaseChain("mesh-in", ruleset.Filter(ruleset.Prerouting, ruleset.Raw), []rule.Rule{
		{rule.InName.Is(tunnel), rule.Ethernet, rule.SetZone(rule.SourceMAC.Map(w.zones))},
	})

	// Replies return through the entry node. The mark selects the tunnel (by a routing rule) and the node (in
	// addTunnelRules).
	w.AddBaseChain("answer", ruleset.Filter(ruleset.Prerouting, ruleset.Mangle), []rule.Rule{
		{rule.InName.Is(bridge), rule.Reply, rule.Zone.IsNot([]byte{0, 0}), rule.SetMark(rule.Zone.Map(w.marks))},
	})

	// A connection to a published port goes to that port's chain; see portRules.
	w.AddBaseChain("dnat-in", ruleset.NAT(ruleset.Prerouting, ruleset.DestNAT), []rule.Rule{
		{rule.ToHost, packetPort.Dispatch(w.ports)},
	})
	w.AddBaseChain("dnat-out", ruleset.NAT(ruleset.Output, ruleset.DestNAT), []rule.Rule{
		{w.toItself, packetPort.Dispatch(w.ports)},
	})

	w.masqueradeSwarm(subnet, s.meshAddr(w.IP, s.Self), bridge, tunnel)
	w.AddBaseChain("mss", ruleset.Filter(ruleset.Postrouting, ruleset.Mangle), nil) // see clampSegments

	// New connections per local task, for autoscaling. The first packet is counted as it enters the bridge, so each
	// connection counts once, on the task's node.
	w.AddBaseChain("count", ruleset.Filter(ruleset.Postrouting, ruleset.Mangle), []rule.Rule{
		{rule.OutName.Is(bridge), rule.New, w.DestWithin(subnet), w.Dest().CountIn(w.connections)},
	})

	w.closeMesh(s, subnet)
	w.refuseUnserved(subnet)
}

// clampSegments fits TCP's segments into the tunnel. Otherwise uploads through it stall.
func (w writer) clampSegments(s State) {
	tunnel := rule.Name(s.Tunnel)
	clamp := rule.All(rule.SYN, rule.ClampMSS(uint16(s.MTU-w.tcpOverhead)))
	w.AddRules("mesh-in", []rule.Rule{{rule.InName.Is(tunnel), clamp}})
	w.AddRules("mss", []rule.Rule{{rule.OutName.Is(tunnel), clamp}})
}

// masqueradeSwarm masquerades only clients inside the swarm. A task's reply would go astray if a container on the
// task's node had the client's address, or if the client were that node itself.
func (w writer) masqueradeSwarm(subnet netip.Prefix, self netip.Addr, bridge, tunnel []byte) {
	w.AddChain("hide-source", []rule.Rule{
		// The kernel ends what was masqueraded on a device when that is replaced, as the tunnel is for encryption.
		{rule.OutName.Is(tunnel), w.SNAT(rule.Constant(self.AsSlice()))},
		{rule.Masquerade},
	})

	hide := rule.Goto("hide-source")
	w.AddChain("own-sources", []rule.Rule{
		{w.Dest().In(w.masked), hide},
		{w.Source().In(w.Subnets(w.Family, w.loopback, subnet)), hide},
		{w.Source().In(w.subnets), hide},
		// A local task can reply to this node directly, which keeps the source address and is cheaper.
		{rule.OutName.Is(bridge), rule.FromHost, rule.Return},
		{w.Source().In(w.nodes), hide},
		{rule.FromHost, hide},
	})

	toMesh := rule.OutName.In(w.List(rule.TypeName, bridge, tunnel))
	w.AddBaseChain("swarm-sources", ruleset.NAT(ruleset.Postrouting, ruleset.SourceNAT-10), []rule.Rule{
		{toMesh, rule.Redirected, w.DestWithin(subnet), rule.Jump("own-sources")},
		// A mesh address means nothing outside the swarm.
		{w.SourceWithin(subnet), rule.OutName.In(w.bridges), rule.Accept},
		{w.SourceWithin(subnet), rule.OutName.IsNot(tunnel), rule.Masquerade},
	})
}

// closeMesh lets containers, like all other clients, reach tasks only through published ports.
func (w writer) closeMesh(s State, subnet netip.Prefix) {
	w.AddRules("mesh-forward", []rule.Rule{
		{rule.InName.In(w.bridges), w.DestWithin(subnet), rule.Drop},
		// Another node may admit this one to a network of which it has not heard yet, or to one of Docker's.
		{rule.InName.In(w.bridges), toTunnelPort(s), w.Dest().In(w.nodes), rule.Drop},
	})

	bridgeHasFamily := slices.ContainsFunc(s.Bridges, func(b Bridge) bool {
		return b.Name == s.Bridge && b.hasFamily(w.IP)
	})
	if w.IP == network.IPv6 && !bridgeHasFamily {
		// Tasks have IPv6 only for replies. Reject the connections that they open.
		w.AddRules("mesh-forward", []rule.Rule{{w.SourceWithin(subnet), rule.New, rule.Reject(icmp6NoRoute)}})
	}
}

// refuseUnserved refuses at once what no task will answer.
func (w writer) refuseUnserved(subnet netip.Prefix) {
	w.AddChain("refuse", []rule.Rule{
		{rule.TCP, rule.Reset},
		{w.Refuse},
	})

	// A port without backends, even if the host's firewall would drop its connections silently.
	w.AddBaseChain("refuse-in", ruleset.Filter(ruleset.Input, ruleset.Filtering-1), []rule.Rule{
		{rule.New, packetPort.In(w.closed), rule.Goto("refuse")},
	})

	// A task that has ended or is lost has no route of its own. Reset the connections to it: those of clients, and this
	// host's, which include the edge's.
	toLostTask := []rule.Rule{
		{w.DestWithin(subnet), w.NextHop().Is(AnycastHop(w.IP).AsSlice()), rule.Request, rule.Goto("refuse")},
	}
	w.AddBaseChain("refuse-forward", ruleset.Filter(ruleset.Forward, ruleset.Filtering), toLostTask)
	w.AddBaseChain("refuse-out", ruleset.Filter(ruleset.Output, ruleset.Filtering), toLostTask)
}

// egressHook is the point at which a packet leaves an interface. Tests replace it with one that the kernel lacks.
var egressHook uint32 = unix.NF_NETDEV_EGRESS

// addTunnelRules adds the rule that addresses a reply to the node that its mark names.
func addTunnelRules(w ruleset.Writer, tunnel string) {
	hook := ruleset.Filter(egressHook, ruleset.Filtering)
	hook.Device = tunnel

	w.AddBaseChain("egress", hook, []rule.Rule{
		{rule.Ethernet, rule.DestMAC.Is(AnycastMAC()), rule.SetDestMAC(rule.Mark.Map(peers))},
	})
}
