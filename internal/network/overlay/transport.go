package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/overhead"
)

// transport describes how VXLAN packets reach other nodes: directly over the underlay, or through WireGuard.
type transport struct {
	ns     *netns.Namespace // sends the packets
	nl     *netns.Handle    // for that namespace
	mtu    int              // MTU left for containers by the narrowest node
	ownMTU int              // and by this one
	source net.IP           // outer source address; nil lets the kernel choose
}

// transportFor returns this node's transport for encrypted or unencrypted networks.
func (k *Kernel) transportFor(encrypted bool, self network.Peer) (tr transport, err error) {
	tr, known := k.transports[self.Underlay]
	if !known {
		tr.ns, tr.nl = k.host, k.nl
		tr.ownMTU, tr.source, err = k.inspectUnderlay(self.Underlay)
		if err != nil {
			return tr, err
		}

		tr.mtu = min(tr.ownMTU, cmp.Or(k.want.Ingress.SharedMTU(), tr.ownMTU))
		k.transports[self.Underlay] = tr
	}

	if encrypted {
		tr.ns, tr.nl = k.enc.ns, k.enc.nl
		tr.source = wireGuardAddr(self).AsSlice()
	}

	tr.mtu -= overhead.Of(self.Underlay, encrypted)
	tr.ownMTU -= overhead.Of(self.Underlay, encrypted)
	return tr, nil
}

// mtuOf returns the MTU of an overlay network that uses the transport.
func (tr transport) mtuOf(o *network.Overlay) int {
	mtu := tr.mtu
	if hasIPv6Subnet(o) { // another node must not take IPv6 from this one
		mtu = min(tr.ownMTU, max(mtu, minMTU6))
	}
	return min(mtu, cmp.Or(o.MTU, mtu))
}

// UplinkMTU returns the MTU of the interface that carries the tunnels from addr, or 0 if it cannot be read.
func (k *Kernel) UplinkMTU(addr netip.Addr) int {
	mtu, _, _ := k.inspectUnderlay(addr)
	return mtu
}

// tunnelAddr returns the outer destination address of VXLAN packets to p.
func tunnelAddr(encrypted bool, p network.Peer) netip.Addr {
	if encrypted {
		return wireGuardAddr(p)
	}
	return p.Underlay
}

// carries reports whether the VXLAN device v, which was read through nl, sends its packets from tr's namespace. The
// kernel uses the namespace ID -1 both for nl's own namespace and for one that no device refers to yet.
func (tr transport) carries(v *netlink.Vxlan, nl *netns.Handle) (bool, error) {
	if tr.nl == nl {
		return v.NetNsID == -1, nil
	}

	n, err := nl.GetNetNsIdByFd(tr.ns.FD())
	if err != nil {
		return false, fmt.Errorf("get ID of the tunnel's namespace: %w", err)
	}
	return n != -1 && v.NetNsID == n, nil
}

// hasSourceAddr reports whether v sends from source. The kernel reports an unspecified source as nil.
func hasSourceAddr(v *netlink.Vxlan, source net.IP) bool {
	return v.SrcAddr.Equal(source) || v.SrcAddr == nil && source.IsUnspecified()
}

// inspectUnderlay returns the underlay MTU and the source address for tunnels from addr. Behind NAT the host does not
// own addr; the MTU is then the default route's, and the kernel chooses the source.
func (k *Kernel) inspectUnderlay(addr netip.Addr) (mtu int, source net.IP, err error) {
	addrs, err := k.nl.AddrList(nil, int(network.FamilyOf(addr)))
	if err != nil {
		return 0, nil, fmt.Errorf("list addresses: %w", err)
	}

	for _, hostAddr := range addrs {
		if prefixOf(hostAddr.IPNet).Addr() != addr {
			continue
		}

		l, err := k.nl.LinkByIndex(hostAddr.LinkIndex)
		if err != nil {
			return 0, nil, err
		}

		return min(l.Attrs().MTU, 65535), addr.AsSlice(), nil
	}

	if addr.Is6() { // the device must at least know the family
		source = net.IPv6unspecified
	}

	return k.sandboxes.defaultMTU(), source, nil
}

// ErrVNITaken means that a tunnel cannot be created, because another program has one with its VNI and port.
var ErrVNITaken = errors.New("the host has another tunnel with the VXLAN identifier")

// createTunnel creates dev in ns, with its UDP socket in the transport's namespace. nl is a netlink handle in ns.
// Moving the device there afterwards would take the kernel tens of milliseconds.
func (tr transport) createTunnel(dev netlink.Vxlan, nl *netns.Handle, ns *netns.Namespace) (netlink.Link, error) {
	dev.Namespace = netlink.NsFd(ns.FD())
	err := tr.nl.LinkAdd(&dev)
	if errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("%w %d on port %d: remove it, or give the network another identifier: %w",
			ErrVNITaken, dev.VxlanId, dev.Port, err)
	}
	if err != nil {
		return nil, err
	}

	return nl.LinkByName(dev.Name)
}
