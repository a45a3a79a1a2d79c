package overlay

import (
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/dns"
)

// systemdResolvConf lists the servers behind systemd-resolved, which containers get in place of its stub.
const systemdResolvConf = "/run/systemd/resolve/resolv.conf"

// withResolvers returns an egress that also admits queries to the host's DNS servers, which are often private.
func (set *sandboxSet) withResolvers(e *reach.Egress) *reach.Egress {
	if e == nil || e.IsNone() {
		return e
	}

	servers := slices.Clone(set.cfg.Resolvers)
	for _, s := range append(dns.HostServers(set.cfg.ResolvConf), dns.HostServers(systemdResolvConf)...) {
		servers = append(servers, s.Addr().Unmap())
	}

	wider := &reach.Egress{Public: e.Public, Targets: slices.Clone(e.Targets), Preview: e.Preview}
	for _, a := range slices.DeleteFunc(servers, netip.Addr.IsLoopback) {
		wider.Targets = append(wider.Targets, reach.Target{
			Subnet: netip.PrefixFrom(a, a.BitLen()),
			Ports:  reach.PortRange{First: dnsPort, Last: dnsPort},
		})
	}
	return wider
}

// egressLimits returns the addresses of all containers with an egress list, sorted.
func (set *sandboxSet) egressLimits() (limits []balance.EgressLimit) {
	set.mu.Lock()
	defer set.mu.Unlock()

	for _, sb := range set.byID {
		if sb.Egress == nil {
			continue
		}

		for _, a := range sb.bridgeAddrs() {
			limits = append(limits, balance.EgressLimit{Source: a, Egress: sb.Egress})
		}
	}

	slices.SortFunc(limits, func(a, b balance.EgressLimit) int { return a.Source.Compare(b.Source) })
	return limits
}
