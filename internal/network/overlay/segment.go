package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/overhead"
	"shoal.dev/shoal/internal/network/ruleset"
)

// The names of a segment's interfaces, in its namespace.
const (
	segmentBridge = "br0"
	segmentTunnel = "vxlan0"
)

// segment is the part of a swarm's network on this host: a namespace with a bridge that containers hang on, and a tunnel
// device that leads to the other nodes. The namespace keeps bridged frames away from the host's rules.
//
// Nothing is learned and nobody is asked: where each address is, and what its link address is, stands in the tunnel
// device's and the bridge's tables.
type segment struct {
	id   string
	path string
	ns   *netns.Namespace
	nl   *netlink.Handle

	mu        sync.Mutex // guards what follows
	overlay   *network.Overlay
	mtu       int
	vips      []network.VIP           // those of o, as containers have them
	names     *dns.Names              // likewise
	neighbors map[netip.Addr]neighbor // by address of a task elsewhere; nil if not known

	antiSpoofMu   sync.Mutex               // guards what follows, and is held while the rules are written
	sources       map[string]allowedSource // by the name of the interface here: who is behind it
	rulesBaseline ruleset.Baseline         // on our table here
}

// segments are those of this host, by the network's ID.
type segments struct {
	mu          sync.Mutex
	byID        map[string]*segment
	encryptErrs map[string]error // networks that the host cannot do its part of, and why
}

func (s *segments) get(id string) *segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

func (s *segments) all() []*segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*segment, 0, len(s.byID))
	for _, seg := range s.byID {
		out = append(out, seg)
	}
	return out
}

// dnsNames are what the swarm's networks on this host call their addresses.
func (s *segments) dnsNames() (out []*dns.Names) {
	for _, seg := range s.all() {
		seg.mu.Lock()
		if seg.names != nil {
			out = append(out, seg.names)
		}
		seg.mu.Unlock()
	}
	return out
}

// dnsNamesOf are the network's. An address is called by a name that is no alias, if it has one.
func dnsNamesOf(o *network.Overlay) *dns.Names {
	var out, aliases []dns.Record
	for _, n := range o.Names {
		r := dns.Record{
			Network:     o.ID,
			NetworkName: o.Name,
			Names:       []string{n.Name},
			Addrs:       n.Addrs,
		}
		if n.Alias {
			aliases = append(aliases, r)
		} else {
			out = append(out, r)
		}
	}

	return dns.NewNames(append(out, aliases...))
}

// lastApplied is the network as it was last applied.
func (seg *segment) lastApplied() (*network.Overlay, int) {
	seg.mu.Lock()
	defer seg.mu.Unlock()
	return seg.overlay, seg.mtu
}

func (seg *segment) close() {
	seg.nl.Close()
	_ = seg.ns.Close()
}

func (k *Kernel) segmentPath(id string) string { return filepath.Join(k.cfg.NetnsDir, "net-"+id) }

// openSegment finds or makes the namespace of a network.
func (k *Kernel) openSegment(id string) (*segment, error) {
	seg := &segment{id: id, path: k.segmentPath(id)}
	if !netns.Exists(seg.path) {
		if err := netns.Create(seg.path, initTunnelNamespace); err != nil {
			return nil, err
		}
	}

	var err error
	if seg.ns, err = netns.Open(seg.path); err != nil {
		return nil, err
	}

	if seg.nl, err = seg.ns.Netlink(unix.NETLINK_ROUTE); err != nil {
		_ = seg.ns.Close()
		return nil, err
	}

	return seg, nil
}

// initTunnelNamespace runs in a new namespace. It has no address and routes nothing.
func initTunnelNamespace() error {
	for _, name := range []string{"net/ipv6/conf/default/disable_ipv6", "net/ipv6/conf/all/disable_ipv6"} {
		if _, err := setSysctl(name, "1"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	// Where the kernel has it, bridged frames would pass the namespace's IP rules, and its conntrack.
	for _, name := range []string{"net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"} {
		if _, err := setSysctl(name, "0"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}

// linkMap is interfaces of a segment's namespace, by name.
type linkMap map[string]netlink.Link

// readLinks reads the segment's interfaces: its own two, or all.
func (seg *segment) readLinks(all bool) (linkMap, error) {
	out := linkMap{}
	if all {
		list, err := seg.nl.LinkList()
		if err != nil {
			return nil, fmt.Errorf("list interfaces: %w", err)
		}

		for _, l := range list {
			out[l.Attrs().Name] = l
		}

		return out, nil
	}

	for _, name := range []string{segmentBridge, segmentTunnel} {
		if l, err := seg.nl.LinkByName(name); err == nil {
			out[name] = l
		} else if !isLinkNotFound(err) {
			return nil, fmt.Errorf("interface %s: %w", name, err)
		}
	}

	return out, nil
}

// isAttached says whether the host's end of a container's interface is on the bridge.
func (l linkMap) isAttached(ep *endpoint) bool {
	bridge, port := l[segmentBridge], l[ep.Outside]
	return bridge != nil && port != nil && port.Attrs().MasterIndex == bridge.Attrs().Index && port.Attrs().Flags&net.FlagUp != 0
}

// ensureSegmentLinks makes whatever is missing of the segment's two interfaces, of which there are those in links, and says whether the
// tunnel is a new one.
func (k *Kernel) ensureSegmentLinks(seg *segment, o *network.Overlay, self network.Peer, links linkMap) (mtu int, reset bool, err error) {
	tr, err := k.transportFor(o.Encrypted, self)
	if err != nil {
		return 0, false, err
	}

	mtu = tr.mtu
	if o.MTU != 0 {
		mtu = min(mtu, o.MTU)
	}

	bridge, tunnel := links[segmentBridge], links[segmentTunnel]
	if bridge == nil {
		k.recordChange("bridge of network %s", o.Name)
		bridge = &netlink.Bridge{
			LinkAttrs: netlink.LinkAttrs{
				Name:         segmentBridge,
				MTU:          mtu,
				HardwareAddr: network.MAC(o.Subnets[0].Gateway),
				TxQLen:       -1,
			},
			MulticastSnooping: new(bool),
		}
		if err = seg.nl.LinkAdd(bridge); err == nil {
			bridge, err = seg.nl.LinkByName(segmentBridge)
		}
	}
	if err != nil {
		return 0, false, fmt.Errorf("bridge: %w", err)
	}

	if bridge.Attrs().Flags&net.FlagUp == 0 {
		k.recordChange("state of the bridge of network %s", o.Name)
		if err := seg.nl.LinkSetUp(bridge); err != nil {
			return 0, false, err
		}
	}

	if tunnel != nil {
		v, ok := tunnel.(*netlink.Vxlan)
		if !ok || v.VxlanId != int(o.VNI) || v.Port != int(o.Port) || !hasSourceAddr(v, tr.source) || !v.Proxy || v.Attrs().MTU != mtu {
			if err := seg.nl.LinkDel(tunnel); err != nil {
				return 0, false, err
			}

			tunnel = nil
		}
	}

	if tunnel == nil {
		k.recordChange("tunnel of network %s", o.Name)
		reset = true
		tunnel, err = tr.createTunnel(&netlink.Vxlan{
			LinkAttrs: netlink.LinkAttrs{
				Name:   "shoal-" + o.ID[:min(9, len(o.ID))],
				MTU:    mtu,
				TxQLen: -1,
			}, // with the most that a name may have, 15 characters
			VxlanId: int(o.VNI),
			Port:    int(o.Port),
			SrcAddr: tr.source,
			UDPCSum: true,
			Proxy:   true,
		}, seg.nl, seg.ns, segmentTunnel)
	}
	if err != nil {
		return 0, false, fmt.Errorf("tunnel: %w", err)
	}

	if tunnel.Attrs().MasterIndex != bridge.Attrs().Index {
		reset = true
		if err := seg.nl.LinkSetMaster(tunnel, bridge); err != nil {
			return 0, false, err
		}
		if err := seg.nl.LinkSetLearning(tunnel, false); err != nil {
			return 0, false, err
		}
	}

	if slices.ContainsFunc(o.Subnets, func(s network.Subnet) bool { return s.Prefix.Addr().Is6() }) {
		if err := seg.enableNDPProxy(mtu); err != nil {
			return 0, false, err
		}
	}

	if tunnel.Attrs().Flags&net.FlagUp == 0 {
		k.recordChange("state of the tunnel of network %s", o.Name)
		reset = true
		if err := seg.nl.LinkSetUp(tunnel); err != nil {
			return 0, false, err
		}
	}

	return mtu, reset, nil
}

// currentMTU is what the segment's interfaces have from before a restart.
func (seg *segment) currentMTU() int {
	if l, err := seg.nl.LinkByName(segmentTunnel); err == nil {
		return l.Attrs().MTU
	}
	return maxMTU - overhead.VXLAN
}

// createTunnel makes a tunnel device in the namespace where its packets are sent and received, and moves it to another one, of which
// there are a handle and a descriptor, where it gets another name.
func (tr transport) createTunnel(dev *netlink.Vxlan, to *netlink.Handle, ns *netns.Namespace, name string) (netlink.Link, error) {
	if old, err := tr.nl.LinkByName(dev.Name); err == nil {
		if err := tr.nl.LinkDel(old); err != nil {
			return nil, err
		}
	}

	if err := tr.nl.LinkAdd(dev); err != nil {
		if errors.Is(err, unix.EEXIST) {
			return nil, fmt.Errorf("the host has another tunnel with the VXLAN identifier %d on port %d: remove it, or give the network another identifier: %w", dev.VxlanId, dev.Port, err)
		}

		return nil, err
	}

	created, err := tr.nl.LinkByName(dev.Name)
	if err != nil {
		return nil, err
	}
	if err := tr.nl.LinkSetNsFd(created, ns.FD()); err != nil {
		return nil, errors.Join(err, tr.nl.LinkDel(created))
	}

	moved, err := to.LinkByName(dev.Name)
	if err != nil {
		return nil, err
	}
	if err := to.LinkSetName(moved, name); err != nil {
		return nil, err
	}

	return to.LinkByName(name)
}
