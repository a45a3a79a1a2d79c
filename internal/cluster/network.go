package cluster

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// Node-local networks that a service can use: the host's network stack and the node's default bridge.
const (
	HostNetwork   = "host"
	BridgeNetwork = "bridge"
)

// IsNodeLocalNetwork reports whether a service's network target is local to each node.
func IsNodeLocalNetwork(target string) bool { return target == HostNetwork || target == BridgeNetwork }

// Driver options of overlay networks. OptionVNI is a comma-separated list of decimal VXLAN network identifiers.
const (
	OptionVNI       = "com.docker.network.driver.overlay.vxlanid_list"
	optionMTU       = "com.docker.network.driver.mtu"
	optionEncrypted = "encrypted"
)

// MaxVNI is the largest VXLAN network identifier (RFC 7348).
const MaxVNI = 1<<24 - 1

// MTU bounds: the minimum for IPv4 and the maximum for a device.
const (
	minMTU = 68
	maxMTU = 65535
	// minMTU6 is the minimum for IPv6 (RFC 8200).
	minMTU6 = 1280
)

var networkName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// Subnets returns the network's IPv4 and IPv6 subnets, or nil if it has none yet. Each gateway defaults to the
// subnet's first address.
func (n *Network) Subnets() []swarm.IPAMConfig {
	o := n.IPAMOptions
	if o == nil || len(o.Configs) == 0 {
		o = n.Spec.IPAMOptions
	}

	if o == nil {
		return nil
	}

	var out []swarm.IPAMConfig
	for _, c := range o.Configs {
		if !c.Subnet.IsValid() {
			continue
		}

		c.Subnet = c.Subnet.Masked()
		if !c.Gateway.IsValid() {
			c.Gateway = c.Subnet.Addr().Next()
		}

		out = append(out, c)
	}

	return out
}

// Subnet returns the network's first IPv4 subnet and its gateway. ok is false if it has none yet.
func (n *Network) Subnet() (subnet netip.Prefix, gateway netip.Addr, ok bool) {
	for _, c := range n.Subnets() {
		if c.Subnet.Addr().Is4() {
			return c.Subnet, c.Gateway, true
		}
	}
	return subnet, gateway, false
}

// WantsIPv6 reports whether a new network gets IPv6. If EnableIPv6 is unset, the ingress network and networks with an
// IPv6 subnet do.
func WantsIPv6(r network.CreateRequest) bool {
	if r.EnableIPv6 != nil {
		return *r.EnableIPv6
	}

	isIPv6 := func(c network.IPAMConfig) bool { return c.Subnet.Addr().Is6() }
	return r.Ingress || r.IPAM != nil && slices.ContainsFunc(r.IPAM.Config, isIPv6)
}

// VNI returns the network's VXLAN network identifier, or 0 if it has none yet.
func (n *Network) VNI() uint32 {
	first, _, _ := strings.Cut(n.DriverState.Options[OptionVNI], ",")
	vni, err := strconv.ParseUint(strings.TrimSpace(first), 10, 24)
	if err != nil {
		return 0
	}
	return uint32(vni)
}

// MTU returns the configured MTU of the network's interfaces, or 0 to let each node choose.
func (n *Network) MTU() int {
	mtu, err := strconv.Atoi(n.DriverState.Options[optionMTU])
	if err != nil {
		return 0
	}
	return mtu
}

// ValidateNetwork checks a request to create a swarm network. It uses Docker's error messages where they exist.
func ValidateNetwork(r network.CreateRequest) error {
	switch {
	case r.Name == "":
		return invalidArgument("invalid network name: name is empty")
	case !networkName.MatchString(r.Name):
		return invalidArgument("invalid network name: %q: only [a-zA-Z0-9][a-zA-Z0-9_.-]* is allowed", r.Name)
	}

	if err := CheckIPAMSize(r.IPAM); err != nil {
		return err
	}

	if r.IPAM != nil {
		if err := validateIPAM(r.IPAM.Config); err != nil {
			return err
		}
	}

	if mtu, err := strconv.Atoi(r.Options[optionMTU]); err == nil && mtu < minMTU6 && WantsIPv6(r) {
		return invalidArgument("invalid value %d for option %s: IPv6 needs at least %d", mtu, optionMTU, minMTU6)
	}

	if v, ok := r.Options[optionMTU]; ok {
		if mtu, err := strconv.Atoi(v); err != nil || mtu < minMTU || mtu > maxMTU {
			return invalidArgument("invalid value %q for option %s: must be a number of bytes from %d to %d",
				v, optionMTU, minMTU, maxMTU)
		}
	}

	if v, ok := r.Options[OptionVNI]; ok {
		if vni, err := strconv.ParseUint(v, 10, 32); err != nil || vni == 0 || vni > MaxVNI {
			return invalidArgument("invalid value %q for option %s: must be one VXLAN identifier from 1 to %d",
				v, OptionVNI, MaxVNI)
		}
	}

	return nil
}

// validateIPAM checks the subnets of a network and reports all problems in one error.
func validateIPAM(configs []network.IPAMConfig) error {
	var errs []error
	addError := func(format string, args ...any) { errs = append(errs, invalidArgument(format, args...)) }
	for i, c := range configs {
		overlaps := func(o network.IPAMConfig) bool { return c.Subnet.IsValid() && o.Subnet.Overlaps(c.Subnet) }
		if j := slices.IndexFunc(configs[:i], overlaps); j >= 0 {
			addError("invalid subnet %s: it overlaps with %s", c.Subnet, configs[j].Subnet)
		}

		if !c.Subnet.IsValid() {
			if c.IPRange.IsValid() || c.Gateway.IsValid() || len(c.AuxAddress) > 0 {
				addError("invalid network config: a range, a gateway or an auxiliary address needs its subnet")
			}

			continue
		}

		if c.Subnet != c.Subnet.Masked() {
			addError("invalid subnet %s: it should be %s", c.Subnet, c.Subnet.Masked())
		}

		if a := c.Subnet.Addr(); a.IsLoopback() || a.IsMulticast() {
			addError("invalid subnet %s: it is not a network of hosts", c.Subnet)
		}

		if c.IPRange.IsValid() {
			if c.IPRange != c.IPRange.Masked() {
				addError("invalid ip-range %s: it should be %s", c.IPRange, c.IPRange.Masked())
			}

			if c.IPRange.Bits() < c.Subnet.Bits() || !c.Subnet.Contains(c.IPRange.Addr()) {
				addError("invalid ip-range %s: parent subnet %s doesn't contain ip-range", c.IPRange, c.Subnet)
			}
		}

		if c.Gateway.IsValid() && !c.Subnet.Contains(c.Gateway) {
			addError("invalid gateway %s: parent subnet %s doesn't contain this address", c.Gateway, c.Subnet)
		}

		for name, a := range c.AuxAddress {
			switch {
			case !c.Subnet.Contains(a):
				addError("invalid auxiliary address %s: parent subnet %s doesn't contain this address", name, c.Subnet)
			case a == c.Gateway:
				addError("invalid auxiliary address %s: Address already in use", name)
			}
		}
	}

	if len(errs) == 0 {
		return nil
	}

	return invalidArgument("invalid network config:\n%s", errors.Join(errs...))
}

// CheckNetworkSupported returns a NotImplemented error for the first unsupported feature in a valid request for a swarm
// network.
func CheckNetworkSupported(r network.CreateRequest) error {
	if r.Driver != "" && r.Driver != "overlay" {
		return errdefs.ErrNotImplemented.WithMessage(fmt.Sprintf(
			"network %s: swarm networks of the driver %s (Driver) are not implemented by Shoal yet: "+
				"create it without --scope swarm on each host and run standalone containers on it, "+
				"or give the service an overlay network with published ports, or --network host",
			r.Name, r.Driver))
	}

	list := []unsupportedFeature{
		{r.EnableIPv4 != nil && !*r.EnableIPv4, "overlay networks without IPv4", "EnableIPv4"},
		{r.ConfigOnly || r.ConfigFrom != nil, "config-only networks", "ConfigOnly, ConfigFrom"},
	}
	if i := r.IPAM; i != nil {
		customDriver := i.Driver != "" && i.Driver != "default"
		multiSubnetIngress := r.Ingress && hasDuplicateFamily(i.Config)
		list = append(list,
			unsupportedFeature{customDriver, "IPAM drivers other than default", "IPAM.Driver"},
			unsupportedFeature{multiSubnetIngress, "a routing mesh with several subnets", "IPAM.Config"})

		for _, c := range i.Config {
			const field = "IPAM.Config.Subnet"
			bits := c.Subnet.Bits()
			bad6 := c.Subnet.Addr().Is6() && (bits > 120 || bits < 16)
			bad4 := c.Subnet.IsValid() && c.Subnet.Addr().Is4() && (bits > 29 || bits < 8)
			list = append(list,
				unsupportedFeature{bad6, "overlay networks with an IPv6 prefix length outside 16 to 120", field},
				unsupportedFeature{bad4, "overlay networks with fewer than 8 or more than 16777216 addresses", field})
		}
	}

	return firstUnsupported(list)
}

// hasDuplicateFamily reports whether configs has several subnets of the same address family.
func hasDuplicateFamily(configs []network.IPAMConfig) bool {
	count := map[int]int{}
	for _, c := range configs {
		count[c.Subnet.Addr().BitLen()]++
	}
	return count[32] > 1 || count[128] > 1
}

// SwarmNetworkIDs returns the IDs of the swarm networks in a task spec.
func SwarmNetworkIDs(t *swarm.TaskSpec) []string {
	var ids []string
	for _, n := range t.Networks {
		if !IsNodeLocalNetwork(n.Target) {
			ids = append(ids, n.Target)
		}
	}
	return ids
}

// UsesNetwork reports whether a task spec attaches to the target network.
func UsesNetwork(t *swarm.TaskSpec, target string) bool {
	return slices.ContainsFunc(t.Networks, func(n swarm.NetworkAttachmentConfig) bool { return n.Target == target })
}
