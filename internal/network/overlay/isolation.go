package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network/framefilter"
)

// ensureFrameFilters installs the filters of a bridge's port. It fails only for an isolated endpoint, which must not do
// without them.
func (set *sandboxSet) ensureFrameFilters(sb *sandbox, ep *endpoint, bridge, port netlink.Link) error {
	if ep != sb.bridgeEndpoint() {
		set.ensureLoopbackFilter(port)
		return nil
	}

	p := framefilter.Port{BridgeMAC: bridge.Attrs().HardwareAddr, IsIsolated: ep.IsIsolated}
	for _, own := range ep.prefixes() {
		p.Gateways = append(p.Gateways, netip.PrefixFrom(ep.net.GatewayOf(own.Addr()), own.Bits()))
	}
	if ep.hasIPv6() || sb.Ingress6.IsValid() {
		p.Gateways = append(p.Gateways, linkLocalGateway)
	}
	if ep.IsIsolated || sb.HasFixedAddrs {
		p.MAC, p.Addrs = net.HardwareAddr(ep.MAC), sb.bridgeAddrs()
	}

	err := set.host.Do(func() error { return framefilter.Install(port.Attrs().Index, p.Sent(), p.Received()) })
	if err != nil && ep.IsIsolated {
		return fmt.Errorf("isolate the container from others: %w", err)
	}

	set.warnOfMissingFilter(port, err)
	return nil
}

// ensureLoopbackFilter keeps packets that arrive on an interface from the host's loopback addresses. The ruleset does
// the same, so a failure is only logged.
func (set *sandboxSet) ensureLoopbackFilter(l netlink.Link) {
	err := set.host.Do(func() error { return framefilter.Install(l.Attrs().Index, framefilter.GuardLoopback(), nil) })
	set.warnOfMissingFilter(l, err)
}

func (set *sandboxSet) warnOfMissingFilter(l netlink.Link, err error) {
	if err != nil {
		set.filterWarning.Do(func() {
			set.cfg.Log.Warn("only nftables filters containers' packets", "interface", l.Attrs().Name, "error", err)
		})
	}
}

// bridgeAddrs returns all addresses of the sandbox's interface to the default bridge.
func (sb *sandbox) bridgeAddrs() []netip.Addr {
	ep := sb.bridgeEndpoint()
	if ep == nil {
		return nil
	}

	addrs := slices.Concat(sb.meshAddrs(), addrsOf(ep), ep.LinkLocal)
	if ep.hasIPv6() && len(ep.MAC) == 6 {
		addrs = append(addrs, allowedSource{mac: [6]byte(ep.MAC)}.linkLocalAddr())
	}
	return addrs
}
