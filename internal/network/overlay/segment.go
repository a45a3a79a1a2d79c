package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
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

// Interface names inside a segment's namespace.
const (
	segmentBridge = "br0"
	segmentTunnel = "vxlan0"
)

// segment is this host's part of an overlay network: a namespace with a bridge for the containers and a VXLAN device
// to the other nodes. The namespace keeps bridged frames away from the host's firewall.
//
// The tunnel neither learns nor floods. Every remote address has static neighbor and FDB entries.
type segment struct {
	id   string
	path string
	ns   *netns.Namespace
	nl   *netns.Handle

	mu        sync.Mutex       // guards the fields below
	overlay   *network.Overlay // nil until the first Apply
	mtu       int
	vips      []network.VIP           // sorted; the backends are in the order that sandboxes use
	neighbors map[netip.Addr]neighbor // as last applied; nil if unknown
	departed  map[netip.Addr]bool     // whose connections are yet to be reset; true if lost, false if ended

	antiSpoofMu   sync.Mutex               // guards the fields below; held while the rules are written
	sources       map[string]allowedSource // by the name of the bridge port
	pruneAbove    int                      // with more sources, the rules are rewritten without the ports that are gone
	rulesBaseline ruleset.Baseline         // detects foreign changes to antiSpoofTable
}

// segmentSet holds the host's segments by network ID.
type segmentSet struct {
	mu          sync.Mutex
	byID        map[string]*segment
	encryptErrs map[string]error // why an encrypted network is unusable; nil if it works
}

func (s *segmentSet) get(id string) *segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

func (s *segmentSet) all() []*segment {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Collect(maps.Values(s.byID))
}

// dnsNamesOf returns the DNS records of o. Aliases come last, so that reverse lookups prefer the canonical name.
func dnsNamesOf(o *network.Overlay) []dns.Record {
	var out, aliases []dns.Record
	for _, n := range o.Names {
		name, stack := n.Scope()
		r := dns.Record{
			Network:     o.ID,
			NetworkName: o.Name,
			Names:       []string{name},
			Stack:       stack,
			Addrs:       n.Addrs,
		}
		if n.Alias {
			aliases = append(aliases, r)
		} else {
			out = append(out, r)
		}
	}

	return append(out, aliases...)
}

// lastApplied returns the network and its MTU as last applied, or nil and 0.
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

// openSegment opens the namespace of an overlay network, creating it if necessary.
func (k *Kernel) openSegment(id string) (*segment, error) {
	seg := &segment{id: id, path: k.segmentPath(id)}
	if !netns.Exists(seg.path) {
		if err := netns.Create(seg.path, initTunnelNamespace); err != nil {
			return nil, err
		}
	}

	var err error
	seg.ns, err = netns.Open(seg.path)
	if err != nil {
		return nil, err
	}

	seg.nl, err = seg.ns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		_ = seg.ns.Close()
		return nil, err
	}

	return seg, nil
}

// initTunnelNamespace runs inside a new segment or WireGuard namespace. It disables IPv6 and bridge netfilter.
func initTunnelNamespace() error {
	for _, name := range []string{"net/ipv6/conf/default/disable_ipv6", "net/ipv6/conf/all/disable_ipv6"} {
		if _, err := setSysctl(name, "1"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	// With br_netfilter loaded, bridged frames would pass through the namespace's IP rules and conntrack.
	for _, name := range []string{"net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"} {
		if _, err := setSysctl(name, "0"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}

// linkMap holds a segment's interfaces by name.
type linkMap map[string]netlink.Link

// readLinks reads the segment's bridge and tunnel and, if all is set, its veths.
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
	}

	// The list may be incomplete, and these two would be created again if they were missing.
	for _, name := range []string{segmentBridge, segmentTunnel} {
		if l, err := seg.nl.LinkByName(name); err == nil {
			out[name] = l
		} else if !isLinkNotFound(err) {
			return nil, fmt.Errorf("interface %s: %w", name, err)
		}
	}

	return out, nil
}

// isAttached reports whether ep's veth is up and on the segment's bridge.
func (l linkMap) isAttached(ep *endpoint) bool {
	bridge, port := l[segmentBridge], l[ep.BridgePort]
	return bridge != nil && port != nil &&
		port.Attrs().MasterIndex == bridge.Attrs().Index && port.Attrs().Flags&net.FlagUp != 0
}

// ensureSegmentLinks creates or repairs the segment's bridge and tunnel; links holds the existing interfaces. It
// returns the MTU of the network's containers, and whether the tunnel may have lost its neighbors.
func (k *Kernel) ensureSegmentLinks(
	seg *segment,
	o *network.Overlay,
	self network.Peer,
	links linkMap,
) (mtu int, reset bool, err error) {
	tr, err := k.transportFor(o.Encrypted, self)
	if err != nil {
		return 0, false, err
	}

	mtu = tr.mtuOf(o)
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
			MulticastSnooping: new(bool), // off
		}

		err = seg.nl.LinkAdd(bridge)
		if err == nil {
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
		current := ok && v.VxlanId == int(o.VNI) && v.Port == int(o.Port) &&
			hasSourceAddr(v, tr.source) && v.Proxy && v.Attrs().MTU == mtu
		if current { // the source proves nothing: a host may have the address that it has inside WireGuard
			current, err = tr.carries(v, seg.nl)
			if err != nil {
				return 0, false, err
			}
		}

		if !current {
			if err := seg.nl.LinkDel(tunnel); err != nil {
				return 0, false, err
			}

			tunnel = nil
		}
	}

	if tunnel == nil {
		k.recordChange("tunnel of network %s", o.Name)
		reset = true
		tunnel, err = tr.createTunnel(netlink.Vxlan{
			LinkAttrs: netlink.LinkAttrs{
				Name:   segmentTunnel,
				MTU:    mtu,
				TxQLen: -1,
			},
			VxlanId: int(o.VNI),
			Port:    int(o.Port),
			SrcAddr: tr.source,
			UDPCSum: true,
			Proxy:   true, // answer ARP and NDP from the static neighbors
		}, seg.nl, seg.ns)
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

	if hasIPv6Subnet(o) {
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

	if o.Switch == network.SwitchShrinking { // the tunnel keeps its MTU until it is replaced
		mtu, err = k.encryptedMTU(o, self)
	}

	return mtu, reset, err
}

func hasIPv6Subnet(o *network.Overlay) bool {
	return slices.ContainsFunc(o.Subnets, func(s network.Subnet) bool { return s.Prefix.Addr().Is6() })
}

// currentMTU returns the MTU of the segment's tunnel in the kernel, or a default if there is no tunnel.
func (seg *segment) currentMTU() int {
	if l, err := seg.nl.LinkByName(segmentTunnel); err == nil {
		return l.Attrs().MTU
	}
	return maxMTU - overhead.VXLAN
}
