package overlay

import (
	"errors"
	"fmt"
	"net"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
)

// createdByShoal is the interface alias (ifalias) that marks the parent interfaces that we create for macvlan and
// ipvlan networks. They are removed with their last network.
const createdByShoal = "shoal"

// maxVLAN is the highest VLAN ID (IEEE 802.1Q).
const maxVLAN = 4094

// ensureParent returns the parent interface of a macvlan or ipvlan network. It creates a VLAN or dummy parent that is
// missing, for example after a reboot.
func ensureParent(nl *netns.Handle, n *local.Network) (netlink.Link, error) {
	l, err := nl.LinkByName(n.Parent())
	if !isLinkNotFound(err) {
		return l, err
	}

	attrs := netlink.LinkAttrs{Name: n.Parent(), TxQLen: -1}
	l = &netlink.Dummy{LinkAttrs: attrs}
	if !n.HasDummyParent() {
		baseName, id := n.VLAN()
		base, err := nl.LinkByName(baseName)
		switch {
		case isLinkNotFound(err):
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"network %s: the host has no interface %s", n.Name, baseName))
		case err != nil:
			return nil, err
		case id < 1 || id > maxVLAN:
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"network %s: the host has no interface %s, and it is not the name of a VLAN from 1 to %d, as %s.10 is",
				n.Name, n.Parent(), maxVLAN, baseName))
		}

		attrs.ParentIndex = base.Attrs().Index
		l = &netlink.Vlan{LinkAttrs: attrs, VlanId: id}
	}

	if err := nl.LinkAdd(l); err != nil {
		return nil, fmt.Errorf("network %s: create interface %s (%s): %w", n.Name, n.Parent(), l.Type(), err)
	}
	if err := errors.Join(nl.LinkSetAlias(l, createdByShoal), nl.LinkSetUp(l)); err != nil {
		return nil, errors.Join(fmt.Errorf("network %s: interface %s: %w", n.Name, n.Parent(), err), nl.LinkDel(l))
	}

	return l, nil
}

// removeNetworkLink removes a network's bridge, or its parent interface if we created it.
func (k *Kernel) removeNetworkLink(n local.Network) error {
	if n.IsBridge() {
		return k.removeLink(n.BridgeName())
	}
	if n.Parent() == "" {
		return nil
	}

	l, err := k.nl.LinkByName(n.Parent())
	if isLinkNotFound(err) || err == nil && l.Attrs().Alias != createdByShoal {
		return nil
	}

	return errors.Join(err, k.removeLink(n.Parent()))
}

var (
	macvlanModes = map[string]netlink.MacvlanMode{
		"bridge":   netlink.MACVLAN_MODE_BRIDGE,
		"vepa":     netlink.MACVLAN_MODE_VEPA,
		"passthru": netlink.MACVLAN_MODE_PASSTHRU,
		"private":  netlink.MACVLAN_MODE_PRIVATE,
	}
	ipvlanModes = map[string]netlink.IPVlanMode{
		"l2":  netlink.IPVLAN_MODE_L2,
		"l3":  netlink.IPVLAN_MODE_L3,
		"l3s": netlink.IPVLAN_MODE_L3S,
	}
	ipvlanFlags = map[string]netlink.IPVlanFlag{
		"bridge":  netlink.IPVLAN_FLAG_BRIDGE,
		"private": netlink.IPVLAN_FLAG_PRIVATE,
		"vepa":    netlink.IPVLAN_FLAG_VEPA,
	}
)

// createSubinterface creates ep's macvlan or ipvlan interface in the sandbox. It uses a temporary name first, because
// older kernels such as Linux 6.1 reject a name that exists on the host, like eth0, even for another namespace.
func (set *sandboxSet) createSubinterface(ep *endpoint, ns *netns.Namespace, nl *netns.Handle) error {
	parent, err := ensureParent(set.nl, &ep.net)
	if err != nil {
		return err
	}

	attrs := netlink.LinkAttrs{
		Name:         ep.BridgePort,
		ParentIndex:  parent.Attrs().Index,
		HardwareAddr: net.HardwareAddr(ep.MAC),
		MTU:          ep.net.MTU(),
		Namespace:    netlink.NsFd(ns.FD()),
		TxQLen:       -1,
	}
	var l netlink.Link = &netlink.Macvlan{LinkAttrs: attrs, Mode: macvlanModes[ep.net.ParentMode()]}
	if ep.net.Driver == "ipvlan" {
		l = &netlink.IPVlan{
			LinkAttrs: attrs,
			Mode:      ipvlanModes[ep.net.ParentMode()],
			Flag:      ipvlanFlags[ep.net.ParentFlag()],
		}
	}

	if err := set.nl.LinkAdd(l); err != nil && !errors.Is(err, unix.EEXIST) { // a crash may have left it behind
		return fmt.Errorf("create %s interface on %s: %w", l.Type(), ep.net.Parent(), err)
	}

	l, err = nl.LinkByName(ep.BridgePort)
	if err != nil {
		return err
	}

	return nl.LinkSetName(l, ep.Interface)
}
