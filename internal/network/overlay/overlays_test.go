package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	mdns "github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// overlayLab is a lab with overlay networks.
type overlayLab struct {
	*lab
	nets map[string]*network.Overlay
}

func newOverlayLab(t testing.TB, hosts int) *overlayLab {
	return &overlayLab{newLab(t, hosts), map[string]*network.Overlay{}}
}

// addOverlay defines network n with subnet 10.1.n.0/24 and returns its ID. It applies nothing.
func (l *overlayLab) addOverlay(n int) string {
	id := fmt.Sprintf("net%dxxxxxxxxxxxxxxxxxxxxx", n)
	l.nets[id] = &network.Overlay{
		ID:   id,
		Name: fmt.Sprintf("net%d", n),
		VNI:  uint32(4200 + n),
		Port: 4789,
		Subnets: []network.Subnet{{
			Prefix:  netip.MustParsePrefix(fmt.Sprintf("10.1.%d.0/24", n)),
			Gateway: netip.MustParseAddr(fmt.Sprintf("10.1.%d.1", n)),
		}},
	}
	return id
}

func neighborAt(addr, underlay string) neighbor {
	return neighbor{macArray(netip.MustParseAddr(addr)), netip.MustParseAddr(underlay)}
}

// change modifies a copy of a network and applies it on every host that has an endpoint on it.
func (l *overlayLab) change(id string, fn func(*network.Overlay)) {
	l.t.Helper()
	o := *l.nets[id]
	o.Endpoints, o.VIPs = slices.Clone(o.Endpoints), slices.Clone(o.VIPs)
	fn(&o)
	slices.SortFunc(o.Endpoints, func(a, b network.Endpoint) int { return a.Addr.Compare(b.Addr) })
	o.Peers = nil
	for i, h := range l.hosts {
		if slices.ContainsFunc(o.Endpoints, func(e network.Endpoint) bool { return e.NodeID == h.id }) {
			p := network.Peer{NodeID: h.id, Underlay: h.underlay()}
			if o.Encrypted {
				p.WireGuard = h.wireGuardPeer(i)
			}

			o.Peers = append(o.Peers, p)
		}
	}

	l.nets[id] = &o
	l.applyAll()
}

// desiredOn returns h's desired state, including its overlay networks.
func (l *overlayLab) desiredOn(h *labHost) network.Desired {
	d := l.desired(h)
	for _, o := range l.nets {
		if slices.ContainsFunc(o.Peers, func(p network.Peer) bool { return p.NodeID == h.id }) {
			d.Overlays = append(d.Overlays, o)
		}
	}
	slices.SortFunc(d.Overlays, func(a, b *network.Overlay) int { return strings.Compare(a.ID, b.ID) })
	return d
}

func (l *overlayLab) applyAll() {
	l.t.Helper()
	for _, h := range l.hosts {
		l.must(h.kernel.Apply(l.t.Context(), l.desiredOn(h)))
	}
}

// runIn runs a container with an address on a network.
func (l *overlayLab) runIn(h *labHost, name, id, addr string) *labContainer {
	l.t.Helper()
	a := netip.MustParseAddr(addr)
	l.change(id, func(o *network.Overlay) {
		o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: a, NodeID: h.id})
	})
	return l.runOn(h, name, engine.Attachment{
		Networks: []engine.EndpointRequest{{Network: "bridge"}, {Network: id, Addr: a}},
	})
}

func (l *overlayLab) reaches(from *labContainer, to string, want string, seen string) {
	l.t.Helper()
	for _, proto := range []string{"tcp", "udp"} {
		got, by, err := query(from.Namespace, proto, "", to+":80")
		if err != nil || got != want || by.String() != seen {
			l.t.Errorf("%s from %s to %s: answered by %q, which sees %v: %v", proto, from.id, to, got, by, err)
		}
	}
}

func (l *overlayLab) doesNotReach(from *netns.Namespace, server, to string) {
	l.t.Helper()
	if got, _, err := query(from, "tcp", "", to+":80"); err == nil {
		l.t.Errorf("%s reaches %s: %s", server, to, got)
	}
}

// threeHostOverlay returns a lab with one overlay network and a container on each of three hosts.
func threeHostOverlay(t *testing.T) (*overlayLab, string, []*labContainer) {
	l := newOverlayLab(t, 3)
	id := l.addOverlay(1)
	var containers []*labContainer
	for i, h := range l.hosts {
		containers = append(containers, l.runIn(h, fmt.Sprintf("c%d", i+1), id, fmt.Sprintf("10.1.1.1%d", i+1)))
	}
	return l, id, containers
}

func (l *overlayLab) allReachAll(containers []*labContainer) {
	l.t.Helper()
	for i, from := range containers {
		for j, to := range containers {
			if i != j {
				l.reaches(from, fmt.Sprintf("10.1.1.1%d", j+1), to.id, fmt.Sprintf("10.1.1.1%d", i+1))
			}
		}
	}
}

func TestOverlay(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	l.allReachAll(containers)
	second := l.runIn(l.hosts[0], "c4", id, "10.1.1.14") // a neighbour on the same host
	l.reaches(second, "10.1.1.11", "c1", "10.1.1.14")
	l.reaches(containers[2], "10.1.1.14", "c4", "10.1.1.13")
	// A transfer of many full-size packets succeeds.
	c, err := dial(containers[0].Namespace, "tcp", "", "10.1.1.12:80")
	l.must(err)
	defer c.Close()
	const size = 2 << 20
	_, err = fmt.Fprintf(c, "put %d\n", size)
	l.must(err)
	_, err = c.Write(make([]byte, size))
	l.must(err)
	if got, _, err := c.readResponse(); got != "c2" {
		t.Errorf("after %d bytes: %q %v", size, got, err)
	}

	// The network is isolated from other networks, the hosts and the outside.
	other := l.addOverlay(2)
	stranger := l.runIn(l.hosts[1], "stranger", other, "10.1.2.11")
	l.doesNotReach(stranger.Namespace, "a container of another network", "10.1.1.12")
	l.doesNotReach(l.hosts[1].Namespace, "the host", "10.1.1.12")
	l.doesNotReach(l.client, "a client outside", "10.1.1.12")
	l.doesNotReach(containers[1].Namespace, "a container", "10.1.2.11")
}

func TestOverlayVirtualAddress(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	vip := netip.MustParseAddr("10.1.1.2")
	at := func(list ...int) []netip.Addr {
		var out []netip.Addr
		for _, i := range list {
			out = append(out, netip.MustParseAddr(fmt.Sprintf("10.1.1.1%d", i)))
		}

		return out
	}
	set := func(list ...int) {
		t.Helper()
		l.change(id, func(o *network.Overlay) { o.VIPs = []network.VIP{{Addr: vip, Backends: at(list...)}} })
	}
	set(1, 2, 3)
	for _, from := range containers { // a backend can also reach itself
		got := map[string]int{}
		for range 90 {
			server, _, err := query(from.Namespace, "tcp", "", "10.1.1.2:80")
			l.must(err)
			got[server]++
		}

		for _, ctr := range containers {
			if got[ctr.id] < 10 { // 30 each; four and a half standard deviations are 20
				t.Errorf("from %s: %v", from.id, got)
			}
		}
	}

	stays, err := dial(containers[0].Namespace, "tcp", "", "10.1.1.2:80")
	l.must(err)
	defer stays.Close()
	first, _, err := stays.query()
	l.must(err)
	set(2)
	for range 20 {
		if server, _, err := query(containers[0].Namespace, "tcp", "", "10.1.1.2:80"); server != "c2" {
			t.Fatalf("a new connection went to %q: %v", server, err)
		}
	}

	if server, _, err := stays.query(); server != first {
		t.Errorf("a connection to %s went to %q: %v", first, server, err)
	}

	set()
	if _, err := dial(containers[0].Namespace, "tcp", "", "10.1.1.2:80"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("without a backend: %v", err)
	}

	// A container that joins later gets the current backends.
	set(3)
	late := l.runIn(l.hosts[1], "late", id, "10.1.1.19")
	l.reaches(late, "10.1.1.2", "c3", "10.1.1.19")
}

// TestOverlayMoves checks that an address is reachable after it is reused on another node.
func TestOverlayMoves(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	l.reaches(containers[0], "10.1.1.12", "c2", "10.1.1.11")
	l.must(l.hosts[1].kernel.Detach(t.Context(), "c2"))
	moved := netip.MustParseAddr("10.1.1.12")
	l.change(id, func(o *network.Overlay) {
		o.Endpoints = slices.DeleteFunc(o.Endpoints, func(e network.Endpoint) bool { return e.Addr == moved })
	})
	l.doesNotReach(containers[0].Namespace, "c1", "10.1.1.12")
	l.runIn(l.hosts[2], "again", id, "10.1.1.12")
	l.reaches(containers[0], "10.1.1.12", "again", "10.1.1.11")
	l.reaches(containers[2], "10.1.1.12", "again", "10.1.1.13")
	if _, err := os.Stat(l.hosts[1].kernel.segmentPath(id)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the host without a container still has the network: %v", err)
	}
}

// TestOverlayNames checks that a container resolves the current names of its own networks only.
func TestOverlayNames(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	other := l.addOverlay(2)
	stranger := l.runIn(l.hosts[0], "stranger", other, "10.1.2.11")
	names := func(list ...network.Name) {
		t.Helper()
		l.change(id, func(o *network.Overlay) { o.Names = list })
	}
	a := func(s string) netip.Addr { return netip.MustParseAddr(s) }
	names(network.Name{Name: "tasks.web", Addrs: []netip.Addr{a("10.1.1.11"), a("10.1.1.12")}, Alias: true},
		network.Name{
			Name:  "web",
			Addrs: []netip.Addr{a("10.1.1.2")},
		}, network.Name{
			Name:  "web.1.t",
			Addrs: []netip.Addr{a("10.1.1.11")},
		})
	for _, ctr := range containers {
		for name, want := range map[string]string{"web": "10.1.1.2", "WEB": "10.1.1.2", "tasks.web": "10.1.1.11 10.1.1.12", "web.1.t": "10.1.1.11"} {
			if got := resolve(ctr.Namespace, "udp", name, mdns.TypeA); got != "NOERROR "+want {
				t.Errorf("%s asks for %s: %q, want %q", ctr.id, name, got, want)
			}
		}

		got := resolve(ctr.Namespace, "tcp", "11.1.1.10.in-addr.arpa", mdns.TypePTR)
		if got != "NOERROR web.1.t.net1." {
			t.Errorf("reverse lookup from %s: %q", ctr.id, got)
		}
	}

	if got := resolve(stranger.Namespace, "udp", "web", mdns.TypeA); strings.Contains(got, "10.1.1.") {
		t.Errorf("a container of another network finds %q", got)
	}

	names(network.Name{Name: "web", Addrs: []netip.Addr{a("10.1.1.3")}})
	if got := resolve(containers[0].Namespace, "udp", "web", mdns.TypeA); got != "NOERROR 10.1.1.3" {
		t.Errorf("after a change: %q", got)
	}

	if got := resolve(containers[0].Namespace, "udp", "tasks.web", mdns.TypeA); strings.Contains(got, "10.1.1.") {
		t.Errorf("a name that is gone: %q", got)
	}
}

func TestOverlayIsRepaired(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	k := l.hosts[0].kernel
	seg := k.segments.get(id)
	link := func(name string) netlink.Link {
		t.Helper()
		at, err := seg.nl.LinkByName(name)
		l.must(err)
		return at
	}
	l.must(k.repair(t.Context()))
	if len(k.changes) > 0 {
		t.Fatalf("repairs without drift: %v", k.changes)
	}

	for name, damage := range map[string]func() error{
		"tunnel":         func() error { return seg.nl.LinkDel(link(segmentTunnel)) },
		"tunnel down":    func() error { return seg.nl.LinkSetDown(link(segmentTunnel)) },
		"bridge":         func() error { return seg.nl.LinkDel(link(segmentBridge)) },
		"off the bridge": func() error { return seg.nl.LinkSetNoMaster(link(segmentTunnel)) },
		"one entry": func() error {
			return seg.nl.NeighDel(neighborEntries(link(segmentTunnel).Attrs().Index, netip.MustParseAddr("10.1.1.12"),
				neighborAt("10.1.1.12", l.hosts[1].addr))[0])
		},
		"where it leads": func() error {
			return seg.nl.NeighSet(neighborEntries(link(segmentTunnel).Attrs().Index, netip.MustParseAddr("10.1.1.12"),
				neighborAt("10.1.1.12", "198.18.77.99"))[0])
		},
	} {
		l.must(damage())
		l.must(k.repair(t.Context()))
		t.Log(name, k.changes)
		l.allReachAll(containers)
		if t.Failed() {
			t.Fatalf("after: %s", name)
		}
	}

	l.must(k.repair(t.Context()))
	if len(k.changes) > 0 {
		t.Errorf("a second reconcile made repairs: %v", k.changes)
	}
}

func TestOverlaySurvivesTheDaemon(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{
			Addr:     netip.MustParseAddr("10.1.1.2"),
			Backends: []netip.Addr{netip.MustParseAddr("10.1.1.13")},
		}}
	})
	c, err := dial(containers[0].Namespace, "tcp", "", "10.1.1.2:80")
	l.must(err)
	defer c.Close()
	h := l.hosts[0]
	l.must(h.kernel.Close())
	if server, _, err := c.query(); server != "c3" {
		t.Fatalf("without a daemon: %q %v", server, err)
	}

	l.open(h)
	l.allReachAll(containers) // before the first Apply
	l.reaches(containers[0], "10.1.1.2", "c3", "10.1.1.11")
	l.applyAll()
	if server, _, err := c.query(); server != "c3" {
		t.Errorf("after a restart: %q %v", server, err)
	}

	l.allReachAll(containers)
	sb, err := h.kernel.Attach(t.Context(), "c1",
		engine.Attachment{Networks: []engine.EndpointRequest{{Network: "bridge"}, {
			Network: id,
			Addr:    netip.MustParseAddr("10.1.1.11"),
		}}})
	if err != nil || sb.EndpointOn(id) == nil || sb.EndpointOn(id).Addr.String() != "10.1.1.11" {
		t.Errorf("%+v %v", sb.Endpoints, err)
	}
}

func TestOverlayGoesWithItsLastContainer(t *testing.T) {
	l, id, _ := threeHostOverlay(t)
	h := l.hosts[0]
	gone := func(o *network.Overlay) {
		o.Endpoints = slices.DeleteFunc(o.Endpoints, func(e network.Endpoint) bool { return e.NodeID == h.id })
	}
	l.change(id, gone) // the task has exited, but its container is still attached
	if !netns.Exists(h.kernel.segmentPath(id)) {
		t.Fatal("the network was removed while a container was attached")
	}

	l.must(h.kernel.Detach(t.Context(), "c1"))
	l.must(h.kernel.repair(t.Context()))
	for _, path := range []string{h.kernel.segmentPath(id), h.kernel.sandboxes.networkFile(id)} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v", path, err)
		}
	}

	_, err := h.kernel.Attach(t.Context(), "early", engine.Attachment{Networks: []engine.EndpointRequest{{
		Network: id,
		Addr:    netip.MustParseAddr("10.1.1.11"),
	}}})
	if !errdefs.IsNotFound(err) {
		t.Errorf("a container on a network that is not here: %v", err)
	}

	l.must(h.kernel.Detach(t.Context(), "early"))
}

// TestManyOnOneHost attaches 100 containers to one segment.
func TestManyOnOneHost(t *testing.T) {
	l := newOverlayLab(t, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	l.change(id, func(o *network.Overlay) {
		for i := range 100 {
			o.Endpoints = append(o.Endpoints, network.Endpoint{
				Addr:   netip.AddrFrom4([4]byte{10, 1, 1, byte(10 + i)}),
				NodeID: h.id,
			})
		}
	})
	for i, e := range l.nets[id].Endpoints {
		_, err := h.kernel.Attach(t.Context(), fmt.Sprint("c", i),
			engine.Attachment{Networks: []engine.EndpointRequest{{
				Network: id,
				Addr:    e.Addr,
			}}})
		if err != nil {
			t.Fatalf("container %d: %v", i+1, err)
		}
	}
}
