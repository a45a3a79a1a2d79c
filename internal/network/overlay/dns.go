package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// dnsTable is the nftables table that redirects DNS queries in a sandbox.
var dnsTable = ruleset.Table{Family: unix.NFPROTO_IPV4, Name: "shoal-names"}

const dnsPort = 53

// dnsSocket returns the path of the DNS server's control socket.
func dnsSocket(cfg Config) string {
	return filepath.Join(filepath.Dir(cfg.NetnsDir), dnsprocess.Name+".sock")
}

// openDNS takes over the DNS server of the previous daemon. The names of overlay networks stay as they are until the
// first Apply.
func (set *sandboxSet) openDNS() {
	set.dns = dnsprocess.Open(dnsprocess.Config{
		Socket:     dnsSocket(set.cfg),
		Host:       set.host,
		ResolvConf: set.cfg.ResolvConf,
		Containers: slices.Collect(maps.Keys(set.byID)),
		CatchUp:    set.catchUpContainer,
		Log:        set.cfg.Log,
	})
	set.rebuildDNS()
}

// needsDNS reports whether the sandbox is on a network with name resolution.
func (sb *sandbox) needsDNS() bool {
	return slices.ContainsFunc(sb.Endpoints, func(ep *endpoint) bool { return ep.net.HasDNS() })
}

// dnsView returns the networks, --link aliases and upstream servers for sb's queries. The default gateway's network
// is first.
func (set *sandboxSet) dnsView(sb *sandbox) dnsprocess.View {
	view := dnsprocess.View{Links: map[string]string{}}
	gateway := cmp.Or(sb.gatewayEndpoint(network.IPv4), sb.gatewayEndpoint(network.IPv6))
	list := slices.Clone(sb.Endpoints)
	slices.SortStableFunc(list, func(a, b *endpoint) int { return order.TrueFirst(a == gateway, b == gateway) })

	for _, ep := range list {
		if ep.net.HasDNS() {
			view.Networks = append(view.Networks, ep.NetworkID)
			view.Subnets = append(view.Subnets, ep.net.Subnets()...)
			view.Addrs = append(view.Addrs, addrsOf(ep)...)
		}

		maps.Copy(view.Links, ep.Links)
	}

	view.LocalSuffix = set.previewOf(sb).HostSuffix

	switch {
	case sb.Egress.IsNone(): // a query could carry data out
	case len(sb.Resolvers) > 0: // dial from the sandbox, which may reach them even without a gateway
		for _, r := range sb.Resolvers {
			view.Resolvers = append(view.Resolvers, netip.AddrPortFrom(r, dnsPort))
		}
	case gateway != nil: // dial from the host, whose servers may listen on its loopback
		view.ResolvConf = set.cfg.ResolvConf
	}

	return view
}

// ensureDNS has the DNS server answer the sandbox's queries, if it needs that. The caller must hold sb.mu.
func (set *sandboxSet) ensureDNS(sb *sandbox) error {
	if !sb.needsDNS() && !set.dns.HasContainer(sb.ID) {
		return nil
	}

	ports, err := set.dns.PutContainer(sb.ID, set.netnsPath(sb), set.dnsView(sb))
	if err != nil {
		return fmt.Errorf("name server: %w", err)
	}

	set.dns.Flush()
	if ports == sb.dnsPorts && sb.dnsRedirected {
		return nil
	}

	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	if ports != sb.dnsPorts {
		if err := set.listenForPreview(sb, ns); err != nil {
			return fmt.Errorf("listening for calls to the preview's address: %w", err)
		}
		sb.dnsPorts, sb.dnsRedirected = ports, false
	}

	redirect := func(c *ruleset.Conn) error {
		err := redirectDNS(c, sb.dnsPorts, sb.ownNameRules(), sb.previewPorts...)
		if errors.Is(err, unix.ENOENT) { // the kernel lacks nft_socket
			return redirectDNS(c, sb.dnsPorts, nil, sb.previewPorts...)
		}
		return err
	}
	if err := set.writeRules(sb, redirect); err != nil {
		return fmt.Errorf("name server: %w", err)
	}

	if sb.dnsFlowsStale {
		if err := forgetQueries(ns, ports[0]); err != nil {
			return fmt.Errorf("name server: delete old flows: %w", err)
		}

		sb.dnsFlowsStale = false
	}

	sb.dnsRedirected = true
	return nil
}

// forgetQueries deletes the UDP flows to the embedded server that do not lead to its port. A flow keeps its first
// translation, so a resolver that asks from one port would go on reaching a socket that is gone.
func forgetQueries(ns *netns.Namespace, port uint16) error {
	h, err := ns.Netlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer func() { go h.Close() }() // see ruleset.Conn.Close

	_, err = h.DeleteFlows(unix.AF_INET, staleQueryFlows{port})
	return err
}

// staleQueryFlows selects the UDP flows to 127.0.0.11:53 that lead to another port than the server's. Deleting the
// others would lose the responses that are on their way.
type staleQueryFlows struct{ port uint16 }

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (f staleQueryFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	to := flow.Forward
	isQuery := to.Protocol == unix.IPPROTO_UDP && to.DstPort == dnsPort && to.DstIP.String() == dns.Addr
	return isQuery && flow.Reverse.SrcPort != f.port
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

// removeDNS undoes ensureDNS with the next flush. The caller must hold sb.mu.
func (set *sandboxSet) removeDNS(sb *sandbox) {
	sb.closePreviewPorts()
	sb.dnsPorts = [2]uint16{}
	set.dns.RemoveContainer(sb.ID)
}

// closeDNS closes the daemon's sockets in all sandboxes. The DNS server keeps its own.
func (set *sandboxSet) closeDNS() {
	for _, sb := range set.all() {
		sb.mu.Lock()
		sb.closePreviewPorts()
		sb.mu.Unlock()
	}

	set.dns.Close()
}

func addrsOf(ep *endpoint) (out []netip.Addr) {
	for _, a := range ep.prefixes() {
		out = append(out, a.Addr())
	}
	return out
}

// rebuildDNSLocked sets the names of local networks from their endpoints, and drops those of removed networks. The
// caller must hold set.mu, and flush set.dns after releasing it.
func (set *sandboxSet) rebuildDNSLocked() {
	zones := map[string][]dns.Record{}
	for _, id := range set.dns.Networks() {
		if n, err := set.networks.Find(id); err != nil || !n.IsOverlay() {
			zones[id] = nil
		}
	}

	for _, id := range slices.Sorted(maps.Keys(set.byID)) { // in a fixed order, so that only changes are sent
		for _, ep := range set.byID[id].Endpoints {
			if ep.net.HasDNS() && !ep.net.IsOverlay() {
				zones[ep.NetworkID] = append(zones[ep.NetworkID], dns.Record{
					Network:     ep.NetworkID,
					NetworkName: ep.net.Name,
					Names:       ep.Names,
					Addrs:       addrsOf(ep),
				})
			}
		}
	}

	for id, records := range zones {
		set.dns.SetNames(id, records)
	}
}

func (set *sandboxSet) rebuildDNS() {
	set.mu.Lock()
	set.rebuildDNSLocked()
	set.mu.Unlock()

	set.dns.Flush()
}
