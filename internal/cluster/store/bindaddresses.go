package store

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// DescribeMissingAddress returns a text about the first port that a service publishes only on addresses that no node
// has, as after a restore onto new machines. The text continues the name of the service. It is "" without such a port.
func (s *Snapshot) DescribeMissingAddress(service *cluster.Service) string {
	publishing, _ := cluster.PortPublishingOf(service.Spec.Labels) // validated with the spec

	var checked []netip.Prefix // a range has thousands of ports with the same addresses
	for _, port := range service.Endpoint.Ports {
		options, _ := publishing.For(port)
		if !options.IsRestricted() || slices.Equal(options.At, checked) {
			continue
		}

		checked = options.At
		if s.mayHaveAddress(options) {
			continue
		}

		address := options.At[0].String()
		if options.At[0].IsSingleIP() {
			address = options.At[0].Addr().String()
		}
		return fmt.Sprintf("publishes port %d on %s, which no node has: change the port's bind address",
			port.PublishedPort, address)
	}
	return ""
}

// HasUsablePort reports whether a service publishes a port on an address that a node may have.
func (s *Snapshot) HasUsablePort(service *cluster.Service) bool {
	publishing, _ := cluster.PortPublishingOf(service.Spec.Labels) // validated with the spec
	return slices.ContainsFunc(service.Endpoint.Ports, func(port swarm.PortConfig) bool {
		options, _ := publishing.For(port)
		return !options.IsRestricted() || s.mayHaveAddress(options)
	})
}

// mayHaveAddress reports whether a node has one of a port's bind addresses, or has not reported its addresses.
func (s *Snapshot) mayHaveAddress(options *cluster.Publishing) bool {
	isLoopback := func(p netip.Prefix) bool { return p.Addr().IsLoopback() }
	if slices.ContainsFunc(options.At, isLoopback) {
		return true
	}

	for n := range List[*cluster.Node](s) {
		if len(n.Addrs) == 0 || slices.ContainsFunc(n.Addrs, options.ListensOn) {
			return true
		}
	}
	return s.Count(cluster.KindNode) == 0 || slices.ContainsFunc(s.Swarm().FloatingAddresses(), options.ListensOn)
}
