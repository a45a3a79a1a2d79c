// Package published finds the addresses at which a service's published ports answer, for the client and the console.
package published

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
)

// schemes has the container ports that are shown as URLs, which a person can open.
var schemes = map[uint32]string{
	80: "http://", 3000: "http://", 4000: "http://", 5000: "http://", 8000: "http://", 8080: "http://",
	8081: "http://", 8888: "http://", 443: "https://", 8443: "https://",
}

// Hosts holds what the caller knows of the ways into a swarm.
type Hosts struct {
	// Default serves the ports of the routing mesh, and Balancer is the host name of a cloud's load balancer, if any.
	Default, Balancer string
	// ListNodes is called only for a port in host mode, or one that is published on some addresses only.
	ListNodes func() []swarm.Node
}

// Address is where one published port answers.
type Address struct {
	// Host is empty if it is not known.
	Host string
	Port swarm.PortConfig
	// BypassesBalancer means that the swarm has a load balancer, which does not serve this port.
	BypassesBalancer bool
}

// String returns a URL for a port that is usual for HTTP, and otherwise HOST:PORT.
func (a Address) String() string {
	address := net.JoinHostPort(cmp.Or(a.Host, "NODE"), strconv.FormatUint(uint64(a.Port.PublishedPort), 10))
	if a.Port.Protocol != "" && a.Port.Protocol != network.TCP {
		return address + "/" + string(a.Port.Protocol)
	}
	return schemes[a.Port.TargetPort] + address
}

// List returns the addresses of a service's ports in the routing mesh, and then those of its tasks in host mode.
func (h Hosts) List(s *swarm.Service, tasks []swarm.Task) (all []Address) {
	find := h.Finder(s)
	ports := slices.SortedFunc(slices.Values(s.Endpoint.Ports), func(a, b swarm.PortConfig) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.PublishedPort, b.PublishedPort))
	})
	for _, port := range ports {
		if port.PublishMode != swarm.PortConfigPublishModeHost {
			all = append(all, find("", port))
		}
	}

	for _, t := range tasks {
		for _, port := range t.Status.PortStatus.Ports {
			if t.Status.State == swarm.TaskStateRunning && port.PublishMode == swarm.PortConfigPublishModeHost {
				all = append(all, find(t.NodeID, port))
			}
		}
	}
	return all
}

// Finder returns a function that finds the address of one port of a service. Its nodeID is the node of the task that
// has the port in host mode.
func (h Hosts) Finder(s *swarm.Service) func(nodeID string, port swarm.PortConfig) Address {
	hasListener := cloudinfo.Listeners(s)
	publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // the daemon has checked the labels

	return func(nodeID string, port swarm.PortConfig) Address {
		if h.Balancer != "" && hasListener(port) {
			return Address{Host: h.Balancer, Port: port}
		}

		address := Address{Port: port, BypassesBalancer: h.Balancer != ""}
		if port.PublishMode == swarm.PortConfigPublishModeHost {
			address.Host = h.findNodeAddress(func(n swarm.Node) bool { return n.ID == nodeID })
		} else {
			options, _ := publishing.For(port)
			address.Host = h.findMeshHost(options)
		}
		return address
	}
}

// findMeshHost returns an address that serves a port of the routing mesh.
func (h Hosts) findMeshHost(options *cluster.Publishing) string {
	switch {
	case !options.IsRestricted():
		return h.Default
	case options.At[0].IsSingleIP():
		return options.At[0].Addr().String()
	}

	found := h.findNodeAddress(func(n swarm.Node) bool {
		address, err := netip.ParseAddr(n.Status.Addr)
		return err == nil && n.Status.State == swarm.NodeStateReady && options.ListensOn(address)
	})
	return cmp.Or(found, options.At[0].String())
}

// findNodeAddress returns the address of the first node that fits, or "".
func (h Hosts) findNodeAddress(fits func(swarm.Node) bool) string {
	nodes := h.ListNodes()
	if i := slices.IndexFunc(nodes, fits); i >= 0 {
		return nodes[i].Status.Addr
	}
	return ""
}
