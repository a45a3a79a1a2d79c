package daemon

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
)

// NetworkWarnings names the settings of a new network that the daemon stores, and that have no effect.
func NetworkWarnings(name string, o client.NetworkCreateOptions) []string {
	warnings := cluster.LabelWarnings(o.Labels, cluster.OnNetwork, "network "+name)
	ipam := cmp.Or(o.IPAM, &network.IPAM{})
	if o.Driver == "overlay" {
		warnings = append(warnings, cluster.OverlayWarnings(name, o.Options, ipam.Options)...)
	}

	isIPv6 := func(c network.IPAMConfig) bool { return c.Subnet.Addr().Is6() }
	if o.EnableIPv6 != nil && !*o.EnableIPv6 && slices.ContainsFunc(ipam.Config, isIPv6) {
		warnings = append(warnings, "the IPv6 subnet has no effect on network "+name+": IPv6 is turned off")
	}

	return warnings
}
