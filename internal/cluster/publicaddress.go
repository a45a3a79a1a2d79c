package cluster

import (
	"net/netip"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// LabelPublicAddress is a swarm label with the address that a cloud provider routes to the swarm. It only changes
// advice. Every restore drops it.
const LabelPublicAddress = "shoal.public-address"

// PublicAddress is where visitors reach a swarm, whichever servers it has. At most one field is set.
type PublicAddress struct {
	// Balancer is the host name of a load balancer, which serves only the ports that have a listener.
	Balancer string
	// IP is a provider's floating IP, which leads to all ports of one manager.
	IP string
}

// FindPublicAddress returns the address that all advice should name, or zero if there are only the nodes' addresses.
// balancer is the host name that the cloud has told this manager, or "". An invalid label counts as none.
func FindPublicAddress(swarmLabels map[string]string, balancer string) PublicAddress {
	label := swarmLabels[LabelPublicAddress]
	ip, err := netip.ParseAddr(label)

	switch {
	case balancer != "":
		return PublicAddress{Balancer: balancer}
	case !httproute.IsHost(strings.ToLower(label)):
		return PublicAddress{}
	case err == nil:
		return PublicAddress{IP: ip.String()}
	}
	return PublicAddress{Balancer: label}
}

// Host returns the host name or the IP address, or "".
func (a PublicAddress) Host() string {
	if a.Balancer != "" {
		return a.Balancer
	}
	return a.IP
}
