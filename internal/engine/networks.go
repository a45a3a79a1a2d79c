package engine

import (
	"context"
	"net/netip"

	"github.com/moby/moby/api/types/network"
)

// Networks manages the host's local networks and connects containers to them. A ref is a network's ID, its name, or a
// unique prefix of its ID. The networks bridge, host and none are predefined.
type Networks interface {
	// CreateNetwork creates a bridge network. It returns Conflict if the name is taken.
	CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.Inspect, error)
	// RemoveNetwork deletes a network. It returns PermissionDenied if the network is predefined or has a running
	// container.
	RemoveNetwork(ctx context.Context, ref string) error
	// PruneNetworks removes networks without running containers. It accepts the filters label, label! and until.
	PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error)
	// LocalNetworks lists the networks with their running containers, sorted by name.
	LocalNetworks() []network.Inspect
	// Connect adds a container to a network: immediately if it is running, otherwise when it starts. s may be nil.
	Connect(ctx context.Context, ref, container string, s *network.EndpointSettings) error
	// Disconnect removes a container from a network. With force, the network need not exist.
	Disconnect(ctx context.Context, ref, container string, force bool) error
}

// LocalNetworks stores the host's local networks. The network layer implements it as part of [Sandboxes].
type LocalNetworks interface {
	// CreateNetwork, RemoveNetwork and LocalNetworks behave as in [Networks]. RemoveNetwork also returns the removed
	// network.
	CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.Inspect, error)
	RemoveNetwork(ctx context.Context, ref string) (*network.Inspect, error)
	LocalNetworks() []network.Inspect
	// FindNetwork returns the network that ref names, or NotFound.
	FindNetwork(ref string) (*network.Inspect, error)
}

// EndpointRequest is a request to connect a container to a network.
type EndpointRequest struct {
	Network string     // name or ID
	Addr    netip.Addr `json:",omitzero"`  // IPv4 address; allocated if zero
	Addr6   netip.Addr `json:",omitzero"`  // IPv6 address; allocated if zero
	MAC     string     `json:",omitempty"` // derived from the IP address if empty
	// NetworkID is the ID that Network last referred to, if known. It tells networks of the same name apart.
	NetworkID string `json:",omitempty"`
	// LinkLocal holds extra addresses in 169.254.0.0/16 or fe80::/64. They are not tracked by IPAM.
	LinkLocal []netip.Addr `json:",omitempty"`
	// Names are the container's DNS names on the network. Reverse lookups return the first.
	Names []string `json:",omitempty"`
	// Links maps aliases, visible only to this container, to the names of other containers.
	Links map[string]string `json:",omitempty"`
	// Priority ranks this network as a candidate for the default route; see [Sandbox.Gateway].
	Priority int `json:",omitempty"`
	// Interface is the interface name inside the container. It defaults to eth0, eth1 and so on.
	Interface string `json:",omitempty"`
	// Sysctls holds the interface's sysctls, keyed by path below /proc/sys with [IFNAME] in place of its name.
	Sysctls map[string]string `json:",omitempty"`
	// IsIsolated makes the default bridge only a way to and from the host, like Docker's docker_gwbridge. The container
	// meets no other on it, and can forge no source.
	IsIsolated bool `json:",omitempty"`
}

// IFNAME is the placeholder for an interface name in a sysctl path.
const IFNAME = "IFNAME"

// Endpoint describes a container's connection to a network.
type Endpoint struct {
	ID        string
	NetworkID string
	Network   string // name
	Driver    string
	Interface string // "eth0"
	Addr      netip.Addr
	Bits      int // prefix length of the subnet
	Gateway   netip.Addr
	// Addr6, Bits6 and Gateway6 are the IPv6 counterparts. A network may have either family or both.
	Addr6    netip.Addr `json:",omitzero"`
	Bits6    int        `json:",omitzero"`
	Gateway6 netip.Addr `json:",omitzero"`
	MAC      string
	Internal bool // the network has no external connectivity
	Names    []string
	Priority int
	// IsIsolated is described at [EndpointRequest].
	IsIsolated bool `json:",omitempty"`
}

// EndpointOn returns the endpoint on the network with the given ID or name, or nil.
func (s *Sandbox) EndpointOn(ref string) *Endpoint {
	for i := range s.Endpoints {
		if e := &s.Endpoints[i]; e.NetworkID == ref || e.Network == ref {
			return e
		}
	}
	return nil
}

// Gateway returns the endpoint that carries the container's default route and published ports, or nil. Like Docker,
// it picks the non-internal network with the highest priority, breaking ties by network name.
func (s *Sandbox) Gateway() *Endpoint {
	return s.selectGateway(func(e *Endpoint) netip.Addr { return e.Gateway })
}

// Gateway6 returns the IPv6 counterpart of [Sandbox.Gateway].
func (s *Sandbox) Gateway6() *Endpoint {
	return s.selectGateway(func(e *Endpoint) netip.Addr { return e.Gateway6 })
}

func (s *Sandbox) selectGateway(gateway func(*Endpoint) netip.Addr) *Endpoint {
	var best *Endpoint
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if e.Internal || !gateway(e).IsValid() {
			continue
		}

		if best == nil || e.Priority > best.Priority || e.Priority == best.Priority && e.Network < best.Network {
			best = e
		}
	}

	return best
}
