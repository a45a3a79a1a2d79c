package local

import (
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	shoalnet "shoal.dev/shoal/internal/network"
)

// Docker's bridge options that control the host's role as a gateway.
const (
	optionInhibit = "com.docker.network.bridge.inhibit_ipv4"
	optionTrusted = "com.docker.network.bridge.trusted_host_interfaces"
)

// Docker's per-family bridge options.
var (
	optionGatewayMode = map[shoalnet.Family]string{
		shoalnet.IPv4: "com.docker.network.bridge.gateway_mode_ipv4",
		shoalnet.IPv6: "com.docker.network.bridge.gateway_mode_ipv6",
	}
	optionHostIP = map[shoalnet.Family]string{
		shoalnet.IPv4: "com.docker.network.host_ipv4",
		shoalnet.IPv6: "com.docker.network.host_ipv6",
	}
)

// Gateway modes.
const (
	modeNAT         = "nat"             // the default: containers are reached through host ports
	modeUnprotected = "nat-unprotected" // like nat, but every port is also open at the container's address
	modeRouted      = "routed"          // no NAT: published ports are open at the container's address
	modeIsolated    = "isolated"        // an internal network on which the host has no address
)

func (n *Network) gatewayMode(f shoalnet.Family) string {
	if m := n.Options[optionGatewayMode[f]]; m != "" {
		return m
	}
	return modeNAT
}

// HostIsGateway reports whether the bridge gets the gateway address of family f. If not, another device may use it.
func (n *Network) HostIsGateway(f shoalnet.Family) bool {
	inhibited, _ := strconv.ParseBool(n.Options[optionInhibit])
	return n.HasFamily(f) && n.gatewayMode(f) != modeIsolated && (f != shoalnet.IPv4 || !inhibited)
}

// Masquerade reports whether outbound packets get the host's source address.
func (n *Network) Masquerade(f shoalnet.Family) bool {
	return n.enabled(optionMasquerade) && !n.Internal && n.gatewayMode(f) != modeRouted
}

// SNATAddr returns the source address for masquerading, or zero to use the outgoing interface's.
func (n *Network) SNATAddr(f shoalnet.Family) netip.Addr {
	a, _ := netip.ParseAddr(n.Options[optionHostIP[f]])
	return a
}

// Routed reports whether ports are published at the containers' own addresses instead of on the host.
func (n *Network) Routed(f shoalnet.Family) bool { return n.gatewayMode(f) == modeRouted }

// Unprotected reports whether every port is reachable at the containers' own addresses.
func (n *Network) Unprotected(f shoalnet.Family) bool { return n.gatewayMode(f) == modeUnprotected }

// TrustedInterfaces returns the host interfaces that may reach published ports at the containers' own addresses.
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
