package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
)

// endpoint is a sandbox's attachment to one network. sandboxSet.mu guards its mutable fields.
type endpoint struct {
	ID         string
	NetworkID  string
	Addr       netip.Addr
	Addr6      netip.Addr `json:",omitzero"`
	MAC        apinetwork.HardwareAddr
	BridgePort string            `json:"Outside"`    // name of the veth end on the bridge
	Interface  string            `json:"Inside"`     // interface name in the container, such as eth0
	Names      []string          `json:",omitempty"` // DNS names
	Links      map[string]string `json:",omitempty"` // legacy container links: alias to name
	Priority   int               `json:",omitempty"` // the highest provides the default gateway
	Sysctls    map[string]string `json:",omitempty"`
	LinkLocal  []netip.Addr      `json:",omitempty"`
	Overlay    *local.Network    `json:",omitempty"` // a copy of an overlay network, in case its file is damaged
	IsIsolated bool              `json:",omitempty"`

	net local.Network
}

// setNetwork sets the endpoint's network, and the saved copy if it is an overlay network.
func (ep *endpoint) setNetwork(n local.Network) {
	ep.net = n
	if n.IsOverlay() {
		ep.Overlay = &n
	}
}

// applySysctls sets the sysctls that the container requested for this interface.
func (ep *endpoint) applySysctls(ns *netns.Namespace) error {
	if len(ep.Sysctls) == 0 {
		return nil
	}

	return ns.Do(func() error {
		for path, value := range ep.Sysctls {
			path = strings.Replace(path, engine.IFNAME, ep.Interface, 1)
			if _, err := setSysctl(path, value); err != nil {
				return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
					"sysctl %s=%s: %s", strings.ReplaceAll(path, "/", "."), value, err))
			}
		}

		return nil
	})
}

// prefixes returns the endpoint's addresses with their prefix lengths, IPv4 first.
func (ep *endpoint) prefixes() []netip.Prefix {
	var out []netip.Prefix
	for _, a := range []netip.Addr{ep.Addr, ep.Addr6} {
		if a.IsValid() {
			out = append(out, ep.net.WithPrefixLen(a))
		}
	}
	return out
}

// linkLocalPrefixes returns the endpoint's extra link-local addresses with their prefix lengths (RFC 3927, RFC 4291).
func (ep *endpoint) linkLocalPrefixes() []netip.Prefix {
	var out []netip.Prefix
	for _, a := range ep.LinkLocal {
		bits := 16
		if a.Is6() {
			bits = 64
		}

		out = append(out, netip.PrefixFrom(a, bits))
	}

	return out
}

// hasIPv6 reports whether the endpoint has any IPv6 address.
func (ep *endpoint) hasIPv6() bool {
	return ep.Addr6.IsValid() || slices.ContainsFunc(ep.LinkLocal, netip.Addr.Is6)
}

// addr returns the endpoint's address in family f, or the zero address.
func (ep *endpoint) addr(f network.Family) netip.Addr {
	if f == network.IPv4 {
		return ep.Addr
	}
	return ep.Addr6
}

func (ep *endpoint) toEngine() engine.Endpoint {
	e := engine.Endpoint{
		ID:        ep.ID,
		NetworkID: ep.NetworkID,
		Network:   ep.net.Name,
		Driver:    ep.net.Driver,
		Interface: ep.Interface,
		Addr:      ep.Addr,
		Bits:      max(0, ep.net.WithPrefixLen(ep.Addr).Bits()),
		Addr6:     ep.Addr6,
		Bits6:     max(0, ep.net.WithPrefixLen(ep.Addr6).Bits()),
		MAC:       ep.MAC.String(),
		Internal:  ep.net.Internal,
		Names:     slices.Clone(ep.Names),
		Priority:  ep.Priority,

		IsIsolated: ep.IsIsolated,
	}
	// Internal and overlay networks have no gateway; the latter reach the outside through the default bridge.
	if !ep.net.NoEgress() {
		e.Gateway, e.Gateway6 = ep.net.GatewayOf(ep.Addr), ep.net.GatewayOf(ep.Addr6)
	}

	return e
}

// otherSubnets returns the network's subnets in a's family that do not contain a. They are all on the same link.
func (ep *endpoint) otherSubnets(a netip.Addr) (out []netip.Prefix) {
	for _, s := range ep.net.Subnets() {
		if s.Addr().BitLen() == a.BitLen() && !s.Contains(a) {
			out = append(out, s)
		}
	}
	return out
}

// veth describes the endpoint's veth pair, with the inside end in ns.
func (ep *endpoint) veth(ns *netns.Namespace, mtu int) *netlink.Veth {
	v := netlink.NewVeth(netlink.LinkAttrs{Name: ep.BridgePort, MTU: mtu, TxQLen: -1})
	v.PeerName = ep.Interface
	v.PeerHardwareAddr = net.HardwareAddr(ep.MAC)
	v.PeerNamespace = netlink.NsFd(ns.FD())
	v.PeerMTU = uint32(mtu)
	return v
}

// nameInterfaces names the interfaces of new endpoints; all[i] belongs to want[i]. Requested names come first. The
// rest get the network's interface prefix and the lowest free number, such as eth0.
func nameInterfaces(all []*endpoint, want []engine.EndpointRequest) error {
	has := func(name string) bool {
		return slices.ContainsFunc(all, func(ep *endpoint) bool { return ep.Interface == name })
	}

	for i, ep := range all {
		name := want[i].Interface
		if ep.Interface != "" || name == "" {
			continue
		}
		if has(name) {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"network %s: the container already has an interface %s", ep.net.Name, name))
		}

		ep.Interface = name
	}

	// A task's way out comes last, like Docker's docker_gwbridge. Programs announce the address of eth0 to their peers.
	for _, isWayOut := range []bool{false, true} {
		for i, ep := range all {
			for n := 0; ep.Interface == "" && want[i].IsIsolated == isWayOut; n++ {
				if name := fmt.Sprintf("%s%d", ep.net.InterfacePrefix(), n); !has(name) {
					ep.Interface = name
				}
			}
		}
	}

	return nil
}
