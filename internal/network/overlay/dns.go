package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// dnsTable is the nftables table that redirects DNS queries in a sandbox.
var dnsTable = ruleset.Table{Family: unix.NFPROTO_IPV4, Name: "shoal-names"}

const dnsPort = 53

// needsDNS reports whether the sandbox is on a network with name resolution.
func (sb *sandbox) needsDNS() bool {
	return slices.ContainsFunc(sb.Endpoints, func(ep *endpoint) bool { return ep.net.HasDNS() })
}

// dnsView returns the networks, --link aliases and upstream servers for sb's queries. The default gateway's network
// is first.
func (set *sandboxSet) dnsView(sb *sandbox) *dns.View {
	view := &dns.View{Links: map[string]string{}, BeforeAnswer: func() { set.catchUpVIPs(sb) }}
	gateway := cmp.Or(sb.gatewayEndpoint(network.IPv4), sb.gatewayEndpoint(network.IPv6))
	list := slices.Clone(sb.Endpoints)
	slices.SortStableFunc(list, func(a, b *endpoint) int {
		switch gateway {
		case a:
			return -1
		case b:
			return 1
		}

		return 0
	})

	for _, ep := range list {
		if ep.net.HasDNS() {
			view.Networks = append(view.Networks, ep.NetworkID)
			view.Subnets = append(view.Subnets, ep.net.Subnets()...)
			view.Addrs = append(view.Addrs, addrsOf(ep)...)
		}

		for alias, to := range ep.Links {
			view.Links[alias] = to
		}
	}

	view.LocalSuffix = set.previewOf(sb).HostSuffix

	switch {
	case sb.Egress.IsNone(): // a query could carry data out
	case len(sb.Resolvers) > 0: // dial from the sandbox, which may reach them even without a gateway
		var servers []netip.AddrPort
		for _, r := range sb.Resolvers {
			servers = append(servers, netip.AddrPortFrom(r, dnsPort))
		}

		path := set.netnsPath(sb)
		view.Upstreams.List = func() []netip.AddrPort { return servers }
		view.Upstreams.Dial = func(ctx context.Context, proto, addr string) (net.Conn, error) {
			ns, err := netns.Open(path)
			if err != nil {
				return nil, err
			}
			defer ns.Close()

			return dialIn(ctx, ns, proto, addr)
		}
	case gateway != nil: // dial from the host, whose servers may listen on its loopback
		view.Upstreams.List = func() []netip.AddrPort { return dns.HostServers(set.cfg.ResolvConf) }
		view.Upstreams.Dial = func(ctx context.Context, proto, addr string) (net.Conn, error) {
			return dialIn(ctx, set.host, proto, addr)
		}
	}

	return view
}

// dialIn opens a connection from inside a namespace.
func dialIn(ctx context.Context, ns *netns.Namespace, proto, addr string) (c net.Conn, err error) {
	err = ns.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, proto, addr)
		return err
	})
	return c, err
}

// ensureDNS starts or updates the sandbox's embedded DNS server, if it needs one. The caller must hold sb.mu.
func (set *sandboxSet) ensureDNS(sb *sandbox) error {
	if sb.dnsSession != nil {
		sb.dnsSession.SetView(set.dnsView(sb))
		if sb.dnsRedirected {
			return nil
		}
	} else if !sb.needsDNS() {
		return nil
	}

	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	if sb.dnsSession == nil {
		if err := set.listenForPreview(sb, ns); err != nil {
			return fmt.Errorf("listening for calls to the preview's address: %w", err)
		}
		if err := set.listenDNS(sb, ns); err != nil {
			return fmt.Errorf("name server: %w", err)
		}
	}

	redirect := func(c *ruleset.Conn) error {
		err := redirectDNS(c, sb.dnsPorts, sb.ownNameRules(), sb.previewPorts...)
		if errors.Is(err, unix.ENOENT) { // the kernel lacks nft_socket
			return redirectDNS(c, sb.dnsPorts, nil, sb.previewPorts...)
		}
		return err
	}
	if err := sb.rulesBaseline.Write(ns, sandboxTables(), redirect); err != nil {
		return fmt.Errorf("name server: %w", err)
	}

	if sb.dnsFlowsStale {
		if err := forgetQueries(ns); err != nil {
			return fmt.Errorf("name server: delete old flows: %w", err)
		}

		sb.dnsFlowsStale = false
	}

	sb.dnsRedirected = true
	return nil
}

// forgetQueries deletes the UDP flows to the embedded server. A flow keeps its first translation, so a resolver that
// asks from one port would go on reaching an earlier daemon's socket.
func forgetQueries(ns *netns.Namespace) error {
	h, err := ns.Netlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer func() { go h.Close() }() // see ruleset.Conn.Close

	_, err = h.DeleteFlows(unix.AF_INET, queryFlows{})
	return err
}

// queryFlows selects the UDP flows to 127.0.0.11:53.
type queryFlows struct{}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (queryFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	to := flow.Forward
	return to.Protocol == unix.IPPROTO_UDP && to.DstPort == dnsPort && to.DstIP.String() == dns.Addr
}

// listenDNS starts serving DNS on sockets inside the sandbox. It does not redirect queries to them. The caller must
// hold sb.mu.
func (set *sandboxSet) listenDNS(sb *sandbox, ns *netns.Namespace) error {
	var udp net.PacketConn
	var tcp net.Listener
	// Use ephemeral ports, because the container may run its own server on port 53.
	err := ns.Do(func() (err error) {
		udp, err = net.ListenPacket("udp4", dns.Addr+":0")
		if err != nil {
			return err
		}

		tcp, err = net.Listen("tcp4", dns.Addr+":0")
		if err != nil {
			_ = udp.Close()
		}

		return err
	})
	if err != nil {
		return err
	}

	sb.dnsPorts = [2]uint16{portOf(udp.LocalAddr()), portOf(tcp.Addr())}
	sb.dnsRedirected = false
	sb.dnsSession = set.dns.Serve(set.dnsView(sb), udp, tcp)
	return nil
}

func portOf(a net.Addr) uint16 {
	p, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return 0
	}
	return p.Port()
}

// redirectDNS replaces the DNAT rules that send 127.0.0.11:53 to a UDP and a TCP port. The rules for the
// container's own name share their table and transaction.
func redirectDNS(c *ruleset.Conn, ports [2]uint16, ownName []rule.Rule, previewPorts ...previewPort) error {
	addr := netip.MustParseAddr(dns.Addr).AsSlice()
	toServer, toPort := rule.IPv4.Dest().Is(addr), rule.DestPort.Is(rule.Port(dnsPort))
	redirect := func(port uint16) rule.Part {
		return rule.IPv4.DNAT(rule.Join(rule.Constant(addr), rule.Constant(rule.Port(port))))
	}

	rules := []rule.Rule{
		{toServer, rule.UDP, toPort, redirect(ports[0])},
		{toServer, rule.TCP, toPort, redirect(ports[1])},
	}
	for _, p := range previewPorts {
		toEdge := rule.DestPort.Is(rule.Port(p.dialed))
		rules = append(rules, rule.Rule{toServer, rule.TCP, toEdge, redirect(portOf(p.listener.Addr()))})
	}

	var b ruleset.Batch
	w := b.In(dnsTable)
	w.AddTable()
	w.FlushTable() // a deletion would make the container's start wait 15 ms for the kernel
	w.AddBaseChain("output", ruleset.NAT(ruleset.Output, ruleset.DestNAT), rules)
	if ownName != nil { // behind the rules of a container that forwards ports itself
		w.AddBaseChain("own-name", ruleset.NAT(ruleset.Prerouting, ruleset.DestNAT+10), ownName)
	}

	return c.Commit(&b)
}

// stopDNS stops the sandbox's DNS server. The caller must hold sb.mu.
func (sb *sandbox) stopDNS() {
	sb.closePreviewPorts()
	if sb.dnsSession != nil {
		_ = sb.dnsSession.Close()
		sb.dnsSession = nil
	}
}

// stopDNS stops the DNS servers of all sandboxes.
func (set *sandboxSet) stopDNS() {
	for _, sb := range set.all() {
		sb.mu.Lock()
		sb.stopDNS()
		sb.mu.Unlock()
	}
}

func addrsOf(ep *endpoint) (out []netip.Addr) {
	for _, a := range ep.prefixes() {
		out = append(out, a.Addr())
	}
	return out
}

// rebuildDNSLocked rebuilds the DNS table from the endpoints on local networks and the names of overlay networks. The
// caller must hold set.mu.
func (set *sandboxSet) rebuildDNSLocked() {
	var list []dns.Record
	for _, sb := range set.byID {
		for _, ep := range sb.Endpoints {
			if ep.net.HasDNS() && !ep.net.IsOverlay() {
				list = append(list, dns.Record{
					Network:     ep.NetworkID,
					NetworkName: ep.net.Name,
					Names:       ep.Names,
					Addrs:       addrsOf(ep),
				})
			}
		}
	}

	set.dns.SetNames(dns.Join(append(set.segments.dnsNames(), dns.NewNames(list))...))
}

func (set *sandboxSet) rebuildDNS() {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.rebuildDNSLocked()
}
