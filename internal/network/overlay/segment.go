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

	mu    sync.Mutex // guards what follows
	o     *network.Overlay
	mtu   int
	vips  []network.VIP      // those of o, as containers have them
	names *dns.Names         // likewise
	have  map[netip.Addr]far // by address of a task elsewhere; nil if not known

	guardMu sync.Mutex        // guards what follows, and is held while the rules are written
	senders map[string]sender // by the name of the interface here: who is behind it
	seal    ruleset.Seal      // on our table here
}

// segments are those of this host, by the network's ID.
type segments struct {
	mu      sync.Mutex
	byID    map[string]*segment
	refused map[string]error // networks that the host cannot do its part of, and why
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
	for _, g := range s.byID {
		out = append(out, g)
	}
	return out
}

// names are what the swarm's networks on this host call their addresses.
func (s *segments) names() (out []*dns.Names) {
	for _, g := range s.all() {
		g.mu.Lock()
		if g.names != nil {
			out = append(out, g.names)
		}
		g.mu.Unlock()
	}
	return out
}

// namesOf are the network's. An address is called by a name that is no alias, if it has one.
func namesOf(o *network.Overlay) *dns.Names {
	var out, shared []dns.Record
	for _, n := range o.Names {
		r := dns.Record{
			Network:     o.ID,
			NetworkName: o.Name,
			Names:       []string{n.Name},
			Addrs:       n.Addrs,
		}
		if n.Alias {
			shared = append(shared, r)
		} else {
			out = append(out, r)
		}
	}

	return dns.NewNames(append(out, shared...))
}

// overlay is the network as it was last applied.
func (g *segment) overlay() (*network.Overlay, int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.o, g.mtu
}

func (g *segment) close() {
	g.nl.Close()
	_ = g.ns.Close()
}

func (k *Kernel) segmentPath(id string) string { return filepath.Join(k.cfg.NetnsDir, "net-"+id) }

// openSegment finds or makes the namespace of a network.
func (k *Kernel) openSegment(id string) (*segment, error) {
	g := &segment{id: id, path: k.segmentPath(id)}
	if !netns.Exists(g.path) {
		if err := netns.Create(g.path, setUpSegment); err != nil {
			return nil, err
		}
	}

	var err error
	if g.ns, err = netns.Open(g.path); err != nil {
		return nil, err
	}

	if g.nl, err = g.ns.Netlink(unix.NETLINK_ROUTE); err != nil {
		_ = g.ns.Close()
		return nil, err
	}

	return g, nil
}

// setUpSegment runs in a new namespace. It has no address and routes nothing.
func setUpSegment() error {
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

// links reads the segment's interfaces: its own two, or all.
func (g *segment) links(all bool) (linkMap, error) {
	out := linkMap{}
	if all {
		list, err := g.nl.LinkList()
		if err != nil {
			return nil, fmt.Errorf("list interfaces: %w", err)
		}

		for _, l := range list {
			out[l.Attrs().Name] = l
		}

		return out, nil
	}

	for _, name := range []string{segmentBridge, segmentTunnel} {
		if l, err := g.nl.LinkByName(name); err == nil {
			out[name] = l
		} else if !isNotFound(err) {
			return nil, fmt.Errorf("interface %s: %w", name, err)
		}
	}

	return out, nil
}

// has says whether the host's end of a container's interface is on the bridge.
func (l linkMap) has(p *endpoint) bool {
	bridge, out := l[segmentBridge], l[p.Outside]
	return bridge != nil && out != nil && out.Attrs().MasterIndex == bridge.Attrs().Index && out.Attrs().Flags&net.FlagUp != 0
}

// devices makes whatever is missing of the segment's two interfaces, of which there are those in links, and says whether the
// tunnel is a new one.
func (k *Kernel) devices(g *segment, o *network.Overlay, self network.Peer, links linkMap) (mtu int, fresh bool, err error) {
	w, err := k.wayOf(o.Encrypted, self)
	if err != nil {
		return 0, false, err
	}

	mtu = w.mtu
	if o.MTU != 0 {
		mtu = min(mtu, o.MTU)
	}

	bridge, tunnel := links[segmentBridge], links[segmentTunnel]
	if bridge == nil {
		k.note("bridge of network %s", o.Name)
		bridge = &netlink.Bridge{
			LinkAttrs: netlink.LinkAttrs{
				Name:         segmentBridge,
				MTU:          mtu,
				HardwareAddr: network.MAC(o.Subnets[0].Gateway),
				TxQLen:       -1,
			},
			MulticastSnooping: new(bool),
		}
		if err = g.nl.LinkAdd(bridge); err == nil {
			bridge, err = g.nl.LinkByName(segmentBridge)
		}
	}
	if err != nil {
		return 0, false, fmt.Errorf("bridge: %w", err)
	}

	if bridge.Attrs().Flags&net.FlagUp == 0 {
		k.note("state of the bridge of network %s", o.Name)
		if err := g.nl.LinkSetUp(bridge); err != nil {
			return 0, false, err
		}
	}

	if tunnel != nil {
		v, ok := tunnel.(*netlink.Vxlan)
		if !ok || v.VxlanId != int(o.VNI) || v.Port != int(o.Port) || !comesFrom(v, w.local) || !v.Proxy || v.Attrs().MTU != mtu {
			if err := g.nl.LinkDel(tunnel); err != nil {
				return 0, false, err
			}

			tunnel = nil
		}
	}

	if tunnel == nil {
		k.note("tunnel of network %s", o.Name)
		fresh = true
		tunnel, err = w.makeTunnel(&netlink.Vxlan{
			LinkAttrs: netlink.LinkAttrs{
				Name:   "shoal-" + o.ID[:min(9, len(o.ID))],
				MTU:    mtu,
				TxQLen: -1,
			}, // with the most that a name may have, 15 characters
			VxlanId: int(o.VNI),
			Port:    int(o.Port),
			SrcAddr: w.local,
			UDPCSum: true,
			Proxy:   true,
		}, g.nl, g.ns, segmentTunnel)
	}
	if err != nil {
		return 0, false, fmt.Errorf("tunnel: %w", err)
	}

	if tunnel.Attrs().MasterIndex != bridge.Attrs().Index {
		fresh = true
		if err := g.nl.LinkSetMaster(tunnel, bridge); err != nil {
			return 0, false, err
		}
		if err := g.nl.LinkSetLearning(tunnel, false); err != nil {
			return 0, false, err
		}
	}

	if slices.ContainsFunc(o.Subnets, func(s network.Subnet) bool { return s.Prefix.Addr().Is6() }) {
		if err := g.answer6(mtu); err != nil {
			return 0, false, err
		}
	}

	if tunnel.Attrs().Flags&net.FlagUp == 0 {
		k.note("state of the tunnel of network %s", o.Name)
		fresh = true
		if err := g.nl.LinkSetUp(tunnel); err != nil {
			return 0, false, err
		}
	}

	return mtu, fresh, nil
}

// mtuBefore is what the segment's interfaces have from before a restart.
func (g *segment) mtuBefore() int {
	if l, err := g.nl.LinkByName(segmentTunnel); err == nil {
		return l.Attrs().MTU
	}
	return maxMTU - overhead.VXLAN
}

// makeTunnel makes a tunnel device in the namespace where its packets are sent and received, and moves it to another one, of which
// there are a handle and a descriptor, where it gets another name.
func (w way) makeTunnel(dev *netlink.Vxlan, to *netlink.Handle, ns *netns.Namespace, name string) (netlink.Link, error) {
	if old, err := w.nl.LinkByName(dev.Name); err == nil {
		if err := w.nl.LinkDel(old); err != nil {
			return nil, err
		}
	}

	if err := w.nl.LinkAdd(dev); err != nil {
		if errors.Is(err, unix.EEXIST) {
			return nil, fmt.Errorf("the host has another tunnel with the VXLAN identifier %d on port %d: remove it, or give the network another identifier: %w", dev.VxlanId, dev.Port, err)
		}

		return nil, err
	}

	made, err := w.nl.LinkByName(dev.Name)
	if err != nil {
		return nil, err
	}
	if err := w.nl.LinkSetNsFd(made, ns.FD()); err != nil {
		return nil, errors.Join(err, w.nl.LinkDel(made))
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
