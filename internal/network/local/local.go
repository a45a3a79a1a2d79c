// Package local is the in-memory registry of a host's networks, subnets and addresses (IPAM). It supports the bridge,
// macvlan and ipvlan drivers and the predefined networks bridge, host and none.
//
// It decides which networks may be created and removed, allocates subnets and addresses, and implements list filters,
// all with Docker's error messages. It never touches the kernel or the disk: the owner of a [Registry] supplies the
// host's routes and saves the networks.
package local

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"maps"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// Names of the predefined networks.
const (
	Bridge      = network.NetworkBridge
	hostNetwork = network.NetworkHost
	noneNetwork = network.NetworkNone
)

// Endpoint is a container's attachment to a network.
type Endpoint struct {
	ID        string
	Container string // its ID
	Name      string // container name, for display
	Addr      netip.Addr
	Addr6     netip.Addr // either address may be zero; see [Network.HasFamily]
	MAC       network.HardwareAddr
}

// Addrs returns the endpoint's addresses, IPv4 first.
func (ep *Endpoint) Addrs() []netip.Addr {
	return slices.DeleteFunc([]netip.Addr{ep.Addr, ep.Addr6}, func(a netip.Addr) bool { return !a.IsValid() })
}

// Registry holds a host's networks and their allocated addresses. It is not safe for concurrent use.
type Registry struct {
	// Pools provide the subnets of networks that request none. If empty, the defaults apply; see [Subnets].
	Pools  []Pool
	nets   map[string]*entry // by ID
	hostID string
}

type entry struct {
	Network
	pools     []*pool
	endpoints map[string]Endpoint // by ID
}

// NewRegistry returns a registry with the predefined networks. Their IDs derive from host, so they are stable and
// differ between hosts. Their creation time is now, as in Docker after each daemon start. bridge lists the subnets of
// the default bridge, IPv4 first; the first address of each is the gateway.
func NewRegistry(host, bridgeName string, now time.Time, bridge ...netip.Prefix) *Registry {
	reg := &Registry{nets: map[string]*entry{}, hostID: host}
	for name, driver := range map[string]string{Bridge: "bridge", hostNetwork: "host", noneNetwork: "null"} {
		n := Network{network.Network{
			Name:       name,
			ID:         predefinedID(host, name),
			Created:    now,
			Scope:      "local",
			Driver:     driver,
			EnableIPv4: true,
			IPAM:       network.IPAM{Driver: "default"},
			Options:    map[string]string{},
			Labels:     map[string]string{},
		}}
		if name == Bridge {
			for _, p := range bridge {
				n.IPAM.Config = append(n.IPAM.Config, network.IPAMConfig{
					Subnet:  p.Masked(),
					Gateway: p.Masked().Addr().Next(),
				})
			}

			n.EnableIPv6 = n.HasFamily(shoalnet.IPv6)
			n.Options[optionBridge] = bridgeName
			n.Options["com.docker.network.bridge.default_bridge"] = "true"
		}

		reg.insert(n)
	}

	return reg
}

func predefinedID(host, name string) string {
	sum := sha256.Sum256([]byte(host + "/" + name))
	return hex.EncodeToString(sum[:])
}

// isPredefined reports whether name is bridge, host or none.
func isPredefined(name string) bool {
	return name == Bridge || name == hostNetwork || name == noneNetwork
}

func (reg *Registry) insert(n Network) *entry {
	e := &entry{Network: n, endpoints: map[string]Endpoint{}}
	for _, c := range n.IPAM.Config {
		if !n.ConfigOnly {
			e.pools = append(e.pools, newPool(c))
		}
	}
	reg.nets[n.ID] = e
	return e
}

// Add registers a previously created local network. An overlay network may have got the same name since.
func (reg *Registry) Add(n Network) error {
	incomplete := func(c network.IPAMConfig) bool { return !c.Subnet.IsValid() || !c.Gateway.IsValid() }
	missingSubnet := !n.ConfigOnly && (len(n.IPAM.Config) == 0 || slices.ContainsFunc(n.IPAM.Config, incomplete))
	if n.ID == "" || n.Name == "" || missingSubnet {
		return fmt.Errorf("network %q (%s) has no name, subnet or gateway: %w",
			n.Name, n.ID, errdefs.ErrInvalidArgument)
	}
	if other := reg.byName(n.Name); reg.nets[n.ID] != nil || other != nil && !other.IsOverlay() {
		return conflict("network with name %s already exists", n.Name)
	}

	reg.insert(n)
	return nil
}

// byName returns the network with this name, or nil. A local network wins over an overlay network.
func (reg *Registry) byName(name string) (found *entry) {
	for _, e := range reg.nets {
		if e.Name == name && (found == nil || found.IsOverlay()) {
			found = e
		}
	}
	return found
}

// Find returns the network with the given ID, name or unique ID prefix.
func (reg *Registry) Find(ref string) (Network, error) {
	e, err := reg.findEntry(ref)
	if err != nil {
		return Network{}, err
	}
	return e.Network, nil
}

func (reg *Registry) findEntry(ref string) (*entry, error) {
	if e := reg.nets[ref]; e != nil {
		return e, nil
	}
	if e := reg.byName(ref); e != nil {
		return e, nil
	}

	var found []*entry
	for id, e := range reg.nets {
		if ref != "" && strings.HasPrefix(id, ref) {
			found = append(found, e)
		}
	}

	switch len(found) {
	case 0:
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", ref))
	case 1:
		return found[0], nil
	}

	return nil, invalid("network %s is ambiguous (%d matches found based on ID prefix)", ref, len(found))
}

// All returns the networks, sorted by name.
func (reg *Registry) All() []Network { return reg.Select(func(Network) bool { return true }) }

// Select returns the networks that match, sorted by name.
func (reg *Registry) Select(matches func(Network) bool) []Network {
	out := []Network{}
	for _, e := range reg.nets {
		if matches(e.Network) {
			out = append(out, e.Network)
		}
	}
	slices.SortFunc(out, func(a, b Network) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// Inspect returns the API representation of a network, including its containers.
func (reg *Registry) Inspect(id string) network.Inspect {
	e := reg.nets[id]
	if e == nil {
		return network.Inspect{}
	}

	out := network.Inspect{Network: e.Network.Network, Containers: map[string]network.EndpointResource{}}
	out.Options, out.Labels = maps.Clone(e.Options), maps.Clone(e.Labels)
	out.IPAM.Config = slices.Clone(e.IPAM.Config)
	for _, ep := range e.endpoints {
		out.Containers[ep.Container] = network.EndpointResource{
			Name:        ep.Name,
			EndpointID:  ep.ID,
			MacAddress:  ep.MAC,
			IPv4Address: e.WithPrefixLen(ep.Addr),
			IPv6Address: e.WithPrefixLen(ep.Addr6),
		}
	}

	if len(e.pools) > 0 {
		out.Status = &network.Status{IPAM: network.IPAMStatus{Subnets: network.SubnetStatuses{}}}
		for _, p := range e.pools {
			out.Status.IPAM.Subnets[p.Subnet] = p.status()
		}
	}

	return out
}

// UsedSubnets lists the subnets in use outside the registry.
type UsedSubnets struct {
	Host  []netip.Prefix // the host's addresses and routes; automatic allocation avoids them
	Swarm []netip.Prefix // the swarm's subnets; no network may overlap them
}

// Create validates r, allocates its subnets and registers the network. On failure it changes nothing.
func (reg *Registry) Create(id string, r network.CreateRequest, taken UsedSubnets, now time.Time) (Network, error) {
	r, err := reg.resolveConfigFrom(r)
	if err != nil {
		return Network{}, err
	}

	n, err := parseRequest(id, r, now)
	if r.ConfigOnly {
		n, err = parseConfigOnly(id, r, now)
	}
	if err != nil {
		return Network{}, err
	}
	if reg.byName(n.Name) != nil {
		return Network{}, conflict("network with name %s already exists", n.Name)
	}

	if n.ConfigOnly {
		reg.insert(n)
		return n, nil
	}

	for _, e := range reg.nets {
		if e.IsBridge() && n.IsBridge() && e.BridgeName() == n.BridgeName() {
			return Network{}, forbidden(
				"cannot create network %s (%s): conflicts with network %s (%s): networks have same bridge name",
				n.ID, n.BridgeName(), e.ID, e.BridgeName())
		}
	}

	used := slices.Clone(taken.Swarm)
	for _, e := range reg.nets {
		if !e.ConfigOnly {
			used = append(used, e.Subnets()...)
		}
	}

	for i := range n.IPAM.Config {
		c := &n.IPAM.Config[i]
		if c.Subnet.IsValid() {
			if slices.ContainsFunc(used, c.Subnet.Overlaps) {
				return Network{}, forbidden("invalid pool request: Pool overlaps with other one on this address space")
			}
		} else {
			candidates := reg.candidateSubnets(i == 0 && n.EnableIPv4)
			c.Subnet, err = firstFreeSubnet(candidates, append(slices.Clip(used), taken.Host...))
			if err != nil {
				return Network{}, err
			}
		}

		if !c.Gateway.IsValid() {
			c.Gateway, err = defaultGateway(*c)
			if err != nil {
				return Network{}, err
			}
		}

		used = append(used, c.Subnet)
	}

	reg.insert(n)
	return n, nil
}

// candidateSubnets returns the IPv4 or IPv6 subnets for automatic allocation.
func (reg *Registry) candidateSubnets(ipv4 bool) iter.Seq[netip.Prefix] {
	if ipv4 {
		return Subnets(reg.Pools)
	}
	return Subnets6(reg.Pools, reg.hostID)
}

// firstFreeSubnet returns the first subnet in pools that overlaps nothing in used.
func firstFreeSubnet(pools iter.Seq[netip.Prefix], used []netip.Prefix) (netip.Prefix, error) {
	for p := range pools {
		if !slices.ContainsFunc(used, p.Overlaps) {
			return p, nil
		}
	}
	return netip.Prefix{}, invalid("all predefined address pools have been fully subnetted")
}

// Pool is an address range that is divided into subnets of prefix length Size, as in Docker's daemon.json.
type Pool struct {
	Base netip.Prefix `json:"base"`
	Size int          `json:"size"`
}

// Check validates the pool, with Docker's error messages.
func (p Pool) Check() error {
	if !p.Base.IsValid() || p.Base.Addr().Is4In6() || p.Base != p.Base.Masked() {
		return invalid("invalid base pool %q: use a subnet, such as 10.10.0.0/16 or fd00:1::/48", p.Base)
	}
	if longest := p.Base.Addr().BitLen() - 2; p.Size < p.Base.Bits() || p.Size > longest {
		return invalid("invalid pools size: %d: give a prefix length from that of %s to %d", p.Size, p.Base, longest)
	}
	return nil
}

// maxPoolBits limits a pool to its first 2^20 subnets. An IPv6 pool can have too many to search.
const maxPoolBits = 20

// splitPools iterates over the subnets of pools, which must be valid.
func splitPools(pools ...Pool) iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		for _, p := range pools {
			raw := p.Base.Addr().AsSlice()
			next := new(big.Int).SetBytes(raw)
			step := new(big.Int).Lsh(big.NewInt(1), uint(p.Base.Addr().BitLen()-p.Size))
			for range 1 << min(p.Size-p.Base.Bits(), maxPoolBits) {
				addr, _ := netip.AddrFromSlice(next.FillBytes(raw))
				if !yield(netip.PrefixFrom(addr, p.Size)) {
					return
				}

				next.Add(next, step)
			}
		}
	}
}

// Subnets iterates over the IPv4 subnets of pools, which must be valid. If there are none, it yields Docker's defaults.
func Subnets(pools []Pool) iter.Seq[netip.Prefix] {
	pools = slices.DeleteFunc(slices.Clone(pools), func(p Pool) bool { return p.Base.Addr().Is6() })
	if len(pools) == 0 {
		pools = defaultPools
	}

	return splitPools(pools...)
}

// Subnets6 iterates over the IPv6 subnets of pools. If there are none, it yields the /64 subnets of a unique local
// prefix (RFC 4193). As in Docker, the prefix derives from host, so that two hosts rarely collide.
func Subnets6(pools []Pool, host string) iter.Seq[netip.Prefix] {
	pools = slices.DeleteFunc(slices.Clone(pools), func(p Pool) bool { return p.Base.Addr().Is4() })
	if len(pools) > 0 {
		return splitPools(pools...)
	}

	sum := sha256.Sum256([]byte(host))
	a := [16]byte{0: 0xfd}
	copy(a[1:6], sum[3:8])
	return splitPools(Pool{Base: netip.PrefixFrom(netip.AddrFrom16(a), 48), Size: 64})
}

// defaultPools hold Docker's default subnets, except the one of docker0.
var defaultPools = []Pool{
	{netip.MustParsePrefix("172.18.0.0/15"), 16},
	{netip.MustParsePrefix("172.20.0.0/14"), 16},
	{netip.MustParsePrefix("172.24.0.0/13"), 16},
	{netip.MustParsePrefix("192.168.0.0/16"), 20},
}

// Remove unregisters a network that is neither predefined nor in use.
func (reg *Registry) Remove(ref string) (Network, error) {
	e, err := reg.findEntry(ref)
	if err != nil {
		return Network{}, err
	}
	if isPredefined(e.Name) {
		return Network{}, forbidden("%s is a pre-defined network and cannot be removed", e.Name)
	}

	if len(e.endpoints) > 0 {
		var users []string
		for _, ep := range e.endpoints {
			users = append(users, fmt.Sprintf("name:%q id:%q", ep.Name, ep.ID[:min(12, len(ep.ID))]))
		}

		slices.Sort(users)
		return Network{}, forbidden("error while removing network: network %s has active endpoints (%s)",
			e.Name, strings.Join(users, ", "))
	}

	if e.ConfigOnly {
		for _, o := range reg.nets {
			if o.ConfigFrom.Network == e.Name {
				return Network{}, forbidden("configuration network %q is in use", e.Name)
			}
		}
	}

	delete(reg.nets, e.ID)
	return e.Network, nil
}

func conflict(format string, args ...any) error {
	return errdefs.ErrConflict.WithMessage(fmt.Sprintf(format, args...))
}

func forbidden(format string, args ...any) error {
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(format, args...))
}

func invalid(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func unavailable(format string, args ...any) error {
	return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(format, args...))
}
