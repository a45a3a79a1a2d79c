package local

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// The Docker bridge options that Shoal supports; see also gateway.go.
const (
	optionBridge      = "com.docker.network.bridge.name"
	optionICC         = "com.docker.network.bridge.enable_icc"
	optionMasquerade  = "com.docker.network.bridge.enable_ip_masquerade"
	optionHostBinding = "com.docker.network.bridge.host_binding_ipv4"
	optionMTU         = "com.docker.network.driver.mtu"
	optionPrefix      = "com.docker.network.container_iface_prefix"
)

// maxMTU is the largest MTU that the kernel allows, in bytes.
const maxMTU = 65535

// Network wraps the API's network record. Its subnets and gateways are always filled in.
type Network struct{ network.Network }

// Subnets returns the network's subnets. The networks host and none have no subnets.
func (n *Network) Subnets() []netip.Prefix {
	out := make([]netip.Prefix, len(n.IPAM.Config))
	for i, c := range n.IPAM.Config {
		out[i] = c.Subnet
	}
	return out
}

// HasFamily reports whether the network has addresses in family f.
func (n *Network) HasFamily(f shoalnet.Family) bool { return n.Gateway(f).IsValid() }

// Gateway returns the network's first gateway in family f, or zero.
func (n *Network) Gateway(f shoalnet.Family) netip.Addr {
	for _, c := range n.IPAM.Config {
		if c.Gateway.IsValid() && shoalnet.FamilyOf(c.Gateway) == f {
			return c.Gateway
		}
	}
	return netip.Addr{}
}

// GatewayOf returns the gateway of the subnet that contains a, or zero.
func (n *Network) GatewayOf(a netip.Addr) netip.Addr {
	for _, c := range n.IPAM.Config {
		if c.Subnet.Contains(a) {
			return c.Gateway
		}
	}
	return netip.Addr{}
}

// WithPrefixLen returns a with the prefix length of its subnet, or zero if no subnet contains it.
func (n *Network) WithPrefixLen(a netip.Addr) netip.Prefix {
	for _, c := range n.IPAM.Config {
		if c.Subnet.Contains(a) {
			return netip.PrefixFrom(a, c.Subnet.Bits())
		}
	}
	return netip.Prefix{}
}

// BridgeName returns the name of the network's bridge interface.
func (n *Network) BridgeName() string {
	if name := n.Options[optionBridge]; name != "" {
		return name
	}
	return "shoal-" + n.ID[:min(9, len(n.ID))] // interface names are limited to 15 bytes
}

// MTU returns the configured MTU in bytes, or 0 to use the host's.
func (n *Network) MTU() int {
	v, _ := strconv.Atoi(n.Options[optionMTU])
	return v
}

// InterfacePrefix returns the name prefix of container interfaces, such as "eth".
func (n *Network) InterfacePrefix() string { return cmp.Or(n.Options[optionPrefix], "eth") }

// ICC reports whether inter-container communication is enabled.
func (n *Network) ICC() bool { return n.enabled(optionICC) }

// HostBinding returns the default host address for published ports, or zero for all addresses.
func (n *Network) HostBinding() netip.Addr {
	a, _ := netip.ParseAddr(n.Options[optionHostBinding])
	if a.IsUnspecified() {
		return netip.Addr{}
	}
	return a
}

// HasDNS reports whether containers on the network can resolve each other's names.
func (n *Network) HasDNS() bool { return !isPredefined(n.Name) }

// enabled returns the value of a boolean option that defaults to true.
func (n *Network) enabled(option string) bool {
	v, err := strconv.ParseBool(n.Options[option])
	return err != nil || v
}

func defaultGateway(c network.IPAMConfig) (netip.Addr, error) {
	aux := slices.Collect(maps.Values(c.AuxAddress))
	for a, last := hostRange(c.Subnet); a.Compare(last) <= 0; a = a.Next() {
		if !slices.Contains(aux, a) {
			return a, nil
		}
	}
	return netip.Addr{}, invalid("no available addresses on this pool")
}

// validInterfaceName matches names that the kernel accepts and that nft can list and load again.
var validInterfaceName = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9_.-]{0,14}$`)

// parseRequest converts a request to a Network, with all the validation that does not depend on other networks.
func parseRequest(id string, r network.CreateRequest, now time.Time) (Network, error) {
	n := Network{network.Network{
		ID:         id,
		Name:       r.Name,
		Created:    now,
		Scope:      "local",
		Driver:     "bridge",
		Internal:   r.Internal,
		Attachable: r.Attachable,
		Options:    maps.Clone(r.Options),
		Labels:     maps.Clone(r.Labels),
	}}
	if n.Options == nil {
		n.Options = map[string]string{}
	}

	if n.Labels == nil {
		n.Labels = map[string]string{}
	}

	_, onParent := parentDrivers[r.Driver]
	switch {
	case isPredefined(r.Name):
		return n, forbidden("operation is not permitted on predefined %s network ", r.Name)
	case strings.TrimSpace(r.Name) == "":
		return n, invalid("invalid name: name is empty")
	case r.Driver == "host" || r.Driver == "null":
		return n, forbidden("only one instance of %q network is allowed", r.Driver)
	case r.Driver == "overlay" || r.Scope == "swarm" || r.Ingress:
		return n, invalid("a network of the driver overlay is the swarm's, not one host's")
	case r.Driver != "" && r.Driver != "bridge" && r.Driver != "default" && !onParent:
		return n, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
			"could not find plugin %s in v1 plugin registry: plugin not found", r.Driver))
	case r.Scope != "" && r.Scope != "local":
		return n, invalid("invalid scope %q: a network of one host is local", r.Scope)
	}

	if err := errors.Join(checkOptions(n.Options), n.checkGateway()); err != nil {
		return n, err
	}

	if onParent {
		n.Driver = r.Driver
		if err := n.checkParent(); err != nil {
			return n, err
		}
	}

	n.IPAM = network.IPAM{Driver: "default", Options: map[string]string{}}
	var pools []network.IPAMConfig
	if r.IPAM != nil {
		if d := r.IPAM.Driver; d != "" && d != "default" {
			return n, invalid("invalid ipam driver: %q", d)
		}

		n.IPAM.Options, pools = r.IPAM.Options, r.IPAM.Config
	}

	if r.ConfigFrom != nil {
		n.ConfigFrom = *r.ConfigFrom
	}

	return n, n.setPools(pools, r.EnableIPv4, r.EnableIPv6)
}

// setPools sets the network's address families and requested subnets. A zero subnet is left for automatic allocation.
// As in Docker, an IPv6 subnet implies IPv6, but is ignored if IPv6 is explicitly off.
func (n *Network) setPools(requested []network.IPAMConfig, ipv4, ipv6 *bool) error {
	n.EnableIPv4 = ipv4 == nil || *ipv4
	hasSubnet6 := slices.ContainsFunc(requested, func(c network.IPAMConfig) bool { return c.Subnet.Addr().Is6() })
	n.EnableIPv6 = ipv6 != nil && *ipv6 || ipv6 == nil && hasSubnet6
	if !n.EnableIPv4 && !n.EnableIPv6 {
		return invalid("IPv4 or IPv6 must be enabled")
	}

	enabled := map[shoalnet.Family]bool{shoalnet.IPv4: n.EnableIPv4, shoalnet.IPv6: n.EnableIPv6}
	requested = slices.DeleteFunc(slices.Clone(requested), func(c network.IPAMConfig) bool {
		return c.Subnet.IsValid() && !enabled[shoalnet.FamilyOf(c.Subnet.Addr())]
	})
	if err := checkPools(requested); err != nil {
		return err
	}

	for _, f := range shoalnet.Families {
		if !enabled[f] {
			continue
		}

		found := false
		for _, c := range requested {
			if !c.Subnet.IsValid() || shoalnet.FamilyOf(c.Subnet.Addr()) != f {
				continue
			}
			if found && n.IsBridge() {
				return forbidden("bridge driver doesn't support multiple subnets")
			}

			found = true
			n.IPAM.Config = append(n.IPAM.Config, c)
		}

		if !found {
			n.IPAM.Config = append(n.IPAM.Config, network.IPAMConfig{})
		}
	}

	return nil
}

func checkOptions(options map[string]string) error {
	bad := func(option string, err error) error {
		return invalid("failed to parse %s value: %s (%s)", option, options[option], err)
	}
	for _, o := range []string{optionICC, optionMasquerade, optionInhibit} {
		if v, ok := options[o]; ok {
			if _, err := strconv.ParseBool(v); err != nil {
				return bad(o, err)
			}
		}
	}

	if v, ok := options[optionMTU]; ok {
		mtu, err := strconv.Atoi(v)
		if err != nil {
			return bad(optionMTU, err)
		}
		if mtu != 0 && (mtu < 68 || mtu > maxMTU) { // 68 is the IPv4 minimum
			return invalid("invalid MTU number: %d", mtu)
		}
	}

	if v, ok := options[optionHostBinding]; ok {
		if a, err := netip.ParseAddr(v); err != nil || !a.Is4() {
			return bad(optionHostBinding, errors.New("nil ip"))
		}
	}

	// The limit of 12 bytes leaves room for the interface number.
	if v := options[optionPrefix]; v != "" && (len(v) > 12 || !validInterfaceName.MatchString(v)) {
		return invalid("invalid interface prefix %q: at most 12 letters, digits, '_', '.' and '-'", v)
	}
	if v, ok := options[optionBridge]; ok && v != "" && !validInterfaceName.MatchString(v) {
		return invalid("invalid bridge name %q: at most 15 letters, digits, '_', '.' and '-'", v)
	}

	return nil
}

// checkPools validates user-specified subnets as Docker does, and reports all errors together.
func checkPools(list []network.IPAMConfig) error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	for _, c := range list {
		switch {
		case !c.Subnet.IsValid():
			if c.IPRange.IsValid() || c.Gateway.IsValid() || len(c.AuxAddress) > 0 {
				bad("invalid subnet: a gateway, ip-range or auxiliary address needs one")
			}

			continue
		case c.Subnet != c.Subnet.Masked():
			bad("invalid subnet %s: it should be %s", c.Subnet, c.Subnet.Masked())
		case c.Subnet.Bits() < 8, c.Subnet.Addr().IsMulticast(), c.Subnet.Addr().IsLoopback(), c.Subnet.Addr().Is4In6():
			bad("invalid subnet %s: it is not a network of hosts", c.Subnet)
		}

		if r := c.IPRange; r.IsValid() {
			if f := shoalnet.FamilyOf(c.Subnet.Addr()); shoalnet.FamilyOf(r.Addr()) != f {
				bad("invalid ip-range %s: parent subnet is an %s block", r, f)
			} else {
				if r.Bits() < c.Subnet.Bits() {
					bad("invalid ip-range %s: CIDR block is bigger than its parent subnet %s", r, c.Subnet)
				}

				if r != r.Masked() {
					bad("invalid ip-range %s: it should be %s", r, r.Masked())
				}

				if !c.Subnet.Overlaps(r) {
					bad("invalid ip-range %s: parent subnet %s doesn't contain ip-range", r, c.Subnet)
				}
			}
		}

		if err := checkInSubnet(c.Gateway, c.Subnet); err != nil {
			bad("invalid gateway %s: %w", c.Gateway, err)
		}

		for name, a := range c.AuxAddress {
			if err := checkInSubnet(a, c.Subnet); err != nil {
				bad("invalid auxiliary address %s: %w", name, err)
			} else if a == c.Gateway {
				bad("invalid auxiliary address %s: Address already in use", name)
			}
		}
	}

	if len(errs) > 0 {
		return invalid("invalid network config:\n%s", errors.Join(errs...))
	}

	return nil
}

func checkInSubnet(a netip.Addr, subnet netip.Prefix) error {
	switch {
	case !a.IsValid():
		return nil
	case shoalnet.FamilyOf(a) != shoalnet.FamilyOf(subnet.Addr()):
		return fmt.Errorf("parent subnet is an %s block", shoalnet.FamilyOf(subnet.Addr()))
	case !subnet.Contains(a):
		return fmt.Errorf("parent subnet %s doesn't contain this address", subnet)
	}

	return nil
}
