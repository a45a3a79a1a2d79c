package local

import (
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	shoalnet "shoal.dev/shoal/internal/network"
)

// The options of the bridge driver that say how the host stands between a network and the rest; Docker's.
const (
	optionInhibit = "com.docker.network.bridge.inhibit_ipv4"
	optionTrusted = "com.docker.network.bridge.trusted_host_interfaces"
)

// The options of one family each, of IPv4 and of IPv6.
var (
	optionGatewayMode = map[shoalnet.Family]string{
		shoalnet.IPv4: "com.docker.network.bridge.gateway_mode_ipv4", shoalnet.IPv6: "com.docker.network.bridge.gateway_mode_ipv6",
	}
	optionHostIP = map[shoalnet.Family]string{shoalnet.IPv4: "com.docker.network.host_ipv4", shoalnet.IPv6: "com.docker.network.host_ipv6"}
)

// The modes of a gateway.
const (
	modeNAT         = "nat"             // the default: containers are reached by ports of the host
	modeUnprotected = "nat-unprotected" // they are also reached at their own addresses, at every port
	modeRouted      = "routed"          // they are reached at their own addresses, at the ports that they publish, and leave with them
	modeIsolated    = "isolated"        // the host itself is not on the network, which is internal
)

func (n *Network) gatewayMode(f shoalnet.Family) string {
	if m := n.Options[optionGatewayMode[f]]; m != "" {
		return m
	}
	return modeNAT
}

// HostIsGateway says whether the host has its address of the family on the bridge. Without, it is left to somebody else there.
func (n *Network) HostIsGateway(f shoalnet.Family) bool {
	inhibited, _ := strconv.ParseBool(n.Options[optionInhibit])
	return n.HasFamily(f) && n.gatewayMode(f) != modeIsolated && (f != shoalnet.IPv4 || !inhibited)
}

// Masquerade says whether what leaves the host gets the host's address.
func (n *Network) Masquerade(f shoalnet.Family) bool {
	return n.enabled(optionMasquerade) && !n.Internal && n.gatewayMode(f) != modeRouted
}

// SNATAddr is the address of the host that it gets; zero is that of the way that it takes.
func (n *Network) SNATAddr(f shoalnet.Family) netip.Addr {
	a, _ := netip.ParseAddr(n.Options[optionHostIP[f]])
	return a
}

// Routed says whether published ports are the containers' own, at their own addresses, and none of the host's.
func (n *Network) Routed(f shoalnet.Family) bool { return n.gatewayMode(f) == modeRouted }

// Unprotected says whether containers are reached at their own addresses at every port.
func (n *Network) Unprotected(f shoalnet.Family) bool { return n.gatewayMode(f) == modeUnprotected }

// TrustedInterfaces are interfaces of the host from where published ports are reached at containers' own addresses, too.
func (n *Network) TrustedInterfaces() []string {
	return strings.FieldsFunc(n.Options[optionTrusted], func(r rune) bool { return r == ':' })
}

func (n *Network) checkGateway() error {
	for _, f := range shoalnet.Families {
		switch m := n.gatewayMode(f); {
		case !slices.Contains([]string{modeNAT, modeUnprotected, modeRouted, modeIsolated}, m):
			return invalid("unknown gateway mode %s", m)
		case m == modeIsolated && !n.Internal:
			return invalid("gateway mode 'isolated' can only be used for an internal network")
		}

		o := optionHostIP[f]
		if v := n.Options[o]; v != "" {
			if a, err := netip.ParseAddr(v); err != nil || shoalnet.FamilyOf(a) != f || a.IsUnspecified() {
				return invalid("failed to parse %s value: %s (%s)", o, v, errors.New("not an address of "+f.String()))
			}
		}
	}

	for _, name := range n.TrustedInterfaces() {
		if !validInterfaceName.MatchString(name) {
			return invalid("invalid interface %q in %s", name, optionTrusted)
		}
	}

	return nil
}
