package overlay

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ports"
	"shoal.dev/shoal/internal/network/ruleset"
)

// validID is what a container may be called: its files are named after it.
var validID = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}$`)

// box is a container's network. It is written to its file before the kernel has any of it, and removed after, so that
// a crash at any point leaves what the next Attach or Detach finishes.
type box struct {
	mu sync.Mutex // held while the kernel is changed for it

	ID        string
	Name      string `json:",omitempty"`
	Endpoints []*endpoint
	Ingress   netip.Addr             `json:"Ingress,omitzero"`
	Ingress6  netip.Addr             `json:"Ingress6,omitzero"` // see twin
	Asked     []engine.PortRequest   `json:",omitempty"`
	Ports     []engine.PublishedPort `json:",omitempty"` // what Asked got
	Resolvers []netip.Addr           `json:",omitempty"`

	moved      bool     // it has other addresses than its namespace
	left       []string // the host's ends of interfaces that are to go
	leftInside []string // and the container's ends, of interfaces whose other end is in a network's own namespace

	vips       []network.VIP // that its namespace has
	virtual    bool          // vips is known
	session    *dns.Session  // nil if it gets no answers for names
	servers    [2]uint16     // the ports of its name server, UDP and TCP
	redirected bool          // questions lead to these
	seal       ruleset.Seal  // on our tables in its namespace
}

// endpoint is a container's place on a network. boxes.mu guards what changes of it.
type endpoint struct {
	ID, NetworkID string
	Addr          netip.Addr
	Addr6         netip.Addr `json:",omitzero"`
	MAC           apinetwork.HardwareAddr
	Outside       string            // the name of the host's end of its interface
	Inside        string            // and of the container's: eth0, eth1 …
	Names         []string          `json:",omitempty"`
	Links         map[string]string `json:",omitempty"`
	Priority      int               `json:",omitempty"`
	Sysctls       map[string]string `json:",omitempty"`
	LinkLocal     []netip.Addr      `json:",omitempty"`

	net local.Network
}

// boxes are all containers' networks.
type boxes struct {
	cfg      Config
	host     *netns.Namespace
	nl       *netlink.Handle
	names    *dns.Server
	segments *segments

	mu     sync.Mutex
	nets   *local.Book
	byID   map[string]*box
	book   ports.Book
	closed bool
	mesh   [2]netip.Prefix // the subnets of the routing mesh, of IPv4 and IPv6; zero if not known, and if there is none
	six    bool            // the host has IPv6
}

// loadBoxes reads what is known from before.
func loadBoxes(cfg Config, bridge []netip.Prefix, host *netns.Namespace, six bool, nl *netlink.Handle, s *segments) (*boxes, error) {
	b := &boxes{
		cfg:      cfg,
		host:     host,
		six:      six,
		nl:       nl,
		names:    dns.New(dns.Config{Log: cfg.Log}),
		segments: s,
		byID:     map[string]*box{},
		nets:     local.NewBook(cfg.HostID, cfg.BridgeName, time.Now(), bridge...),
	}
	b.nets.Pools = cfg.Pools
	if err := b.loadNetworks(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(b.dir(), 0o700); err != nil {
		return nil, err
	}

	files, err := os.ReadDir(b.dir())
	if err != nil {
		return nil, err
	}

	for _, f := range files {
		path := filepath.Join(b.dir(), f.Name())
		if strings.HasSuffix(f.Name(), ".tmp") {
			_ = os.Remove(path)
			continue
		}

		data, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}

		x := &box{}
		if err := json.Unmarshal(data, x); err != nil || x.ID != f.Name() || !b.resume(x) {
			cfg.Log.Warn("a container's network cannot be read; it gets a new one when it starts again", "file", path)
			_ = os.Remove(path)
			continue
		}

		if now, err := json.Marshal(x); err != nil || !bytes.Equal(now, data) { // it was given other addresses
			if err := writeJSON(path, x); err != nil {
				return nil, err
			}

			x.moved = true
		}

		b.byID[x.ID] = x
		for _, p := range x.Ports {
			b.book.Add(ports.Holder{ID: x.ID, Name: x.Name}, p)
		}
	}

	b.renew()
	return b, nil
}

// resume gives a container the addresses that it had.
func (b *boxes) resume(x *box) bool {
	for i, p := range x.Endpoints {
		n, err := b.nets.Find(p.NetworkID)
		if !n.Within(p.Addr6).IsValid() { // the bridge's may be others than before, or none
			p.Addr6 = netip.Addr{}
		}

		if err == nil {
			var got local.Endpoint
			got, err = b.nets.Join(n.ID, local.Endpoint{
				ID:        p.ID,
				Container: x.ID,
				Name:      x.Name,
				Addr:      p.Addr,
				Addr6:     p.Addr6,
				MAC:       p.MAC,
			}, macOf)
			p.Addr6 = got.Addr6
		}
		if err != nil {
			for _, p := range x.Endpoints[:i] {
				b.nets.Leave(p.NetworkID, p.ID)
			}

			return false
		}

		p.net = n
	}

	return true
}

func macOf(a netip.Addr) apinetwork.HardwareAddr { return apinetwork.HardwareAddr(network.MAC(a)) }

func (b *boxes) dir() string           { return filepath.Join(b.cfg.StateDir, "containers") }
func (b *boxes) file(id string) string { return filepath.Join(b.dir(), id) }
func (b *boxes) netnsOf(x *box) string { return filepath.Join(b.cfg.NetnsDir, x.ID) }

// addrs are the endpoint's addresses with the length of their subnets' prefixes, that of IPv4 first.
func (p *endpoint) addrs() []netip.Prefix {
	var out []netip.Prefix
	for _, a := range []netip.Addr{p.Addr, p.Addr6} {
		if a.IsValid() {
			out = append(out, p.net.Within(a))
		}
	}
	return out
}

// linkLocal are the addresses that it has beside these, with the length of their prefixes (RFC 3927, RFC 4291).
func (p *endpoint) linkLocal() []netip.Prefix {
	var out []netip.Prefix
	for _, a := range p.LinkLocal {
		bits := 16
		if a.Is6() {
			bits = 64
		}

		out = append(out, netip.PrefixFrom(a, bits))
	}

	return out
}

// has6 says whether it has an address of IPv6.
func (p *endpoint) has6() bool {
	return p.Addr6.IsValid() || slices.ContainsFunc(p.LinkLocal, netip.Addr.Is6)
}

// addr is the endpoint's address of the family, or the zero one.
func (p *endpoint) addr(f network.Family) netip.Addr {
	if f == network.IPv4 {
		return p.Addr
	}
	return p.Addr6
}

func (b *boxes) sandbox(x *box) engine.Sandbox {
	s := x.sandbox()
	s.NetNS, s.Ports, s.Names = b.netnsOf(x), slices.Clone(x.Ports), x.named()
	return *s
}

// sandbox is the container's places.
func (x *box) sandbox() *engine.Sandbox {
	s := &engine.Sandbox{}
	for _, p := range x.Endpoints {
		s.Endpoints = append(s.Endpoints, p.shown())
	}
	return s
}

func (p *endpoint) shown() engine.Endpoint {
	e := engine.Endpoint{
		ID:        p.ID,
		NetworkID: p.NetworkID,
		Network:   p.net.Name,
		Driver:    p.net.Driver,
		Interface: p.Inside,
		Addr:      p.Addr,
		Bits:      max(0, p.net.Within(p.Addr).Bits()),
		Addr6:     p.Addr6,
		Bits6:     max(0, p.net.Within(p.Addr6).Bits()),
		MAC:       p.MAC.String(),
		Internal:  p.net.Internal,
		Names:     slices.Clone(p.Names),
		Priority:  p.Priority,
	}
	if !p.net.Closed() { // as those of the swarm are: the way out is the network bridge
		e.Gateway, e.Gateway6 = p.net.GatewayOf(p.Addr), p.net.GatewayOf(p.Addr6)
	}

	return e
}

// way is the endpoint that the family's default route leads through, or nil.
func (x *box) way(f network.Family) *endpoint {
	s := x.sandbox()
	g := s.Gateway()
	if f == network.IPv6 {
		g = s.Gateway6()
	}

	if g == nil {
		return nil
	}

	return x.on(g.NetworkID)
}

func (x *box) on(networkID string) *endpoint {
	for _, p := range x.Endpoints {
		if p.NetworkID == networkID {
			return p
		}
	}
	return nil
}

// home is the endpoint on the network bridge, which the ingress address goes with; nil if there is none.
func (x *box) home() *endpoint {
	for _, p := range x.Endpoints {
		if p.net.Name == local.Bridge {
			return p
		}
	}
	return nil
}

// reserve finds or makes the record of a container, with places on the networks that it asks for, and returns it
// locked. If a place cannot be had, it keeps those that it had.
func (b *boxes) reserve(id string, a engine.Attachment) (*box, error) {
	for {
		x, err := b.find(id)
		if err != nil {
			return nil, err
		}

		x.mu.Lock()
		b.mu.Lock()
		current := b.byID[id] == x
		b.mu.Unlock()
		if !current { // detached while we waited
			x.mu.Unlock()
			continue
		}

		if err := b.place(x, a); err != nil {
			x.mu.Unlock()
			return nil, err
		}

		if err := writeJSON(b.file(id), x); err != nil {
			x.mu.Unlock()
			return nil, err
		}

		return x, nil
	}
}

func (b *boxes) find(id string) (*box, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, errDown()
	}

	x := b.byID[id]
	if x == nil {
		x = &box{ID: id}
		b.byID[id] = x
	}

	return x, nil
}

// place gives the container its places. x is locked.
func (b *boxes) place(x *box, a engine.Attachment) error {
	want := a.Networks
	if want == nil {
		want = []engine.EndpointRequest{{Network: local.Bridge}}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	had := x.Endpoints
	var now, fresh []*endpoint
	err := func() error {
		for _, r := range want {
			n, err := b.nets.Find(r.Network)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(now, func(p *endpoint) bool { return p.NetworkID == n.ID }) {
				return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf("endpoint with name %s already exists in network %s", a.Name, n.Name))
			}

			p := x.on(n.ID)
			if p == nil || r.Addr.IsValid() && r.Addr != p.Addr || r.Addr6.IsValid() && r.Addr6 != p.Addr6 || r.MAC != "" && r.MAC != p.MAC.String() {
				if p, err = b.join(x, a.Name, n, r); err != nil {
					return err
				}

				fresh = append(fresh, p)
			}

			now = append(now, p)
		}

		return nameInterfaces(now, want)
	}()
	if err != nil {
		for _, p := range fresh {
			b.nets.Leave(p.NetworkID, p.ID)
		}

		return err
	}

	for _, p := range had {
		if !slices.Contains(now, p) {
			b.nets.Leave(p.NetworkID, p.ID)
			if !p.net.Bridged() {
				x.leftInside = append(x.leftInside, p.Inside)
			} else {
				x.left = append(x.left, p.Outside)
			}
		}
	}

	for i, r := range want {
		p := now[i]
		p.Names, p.Links, p.Priority, p.Sysctls, p.LinkLocal = r.Names, r.Links, r.Priority, r.Sysctls, r.LinkLocal
		b.nets.Rename(p.NetworkID, p.ID, a.Name)
	}

	if x.Ingress != a.Ingress {
		b.forgetNeighbour(x)
	}

	x.Name, x.Endpoints, x.Ingress, x.Ingress6, x.Resolvers = a.Name, now, a.Ingress, b.twin(a.Ingress, netip.Addr{}), slices.Clone(a.Resolvers)
	b.renew()
	return nil
}

// join takes a place on a network. b.mu is held.
func (b *boxes) join(x *box, name string, n local.Network, r engine.EndpointRequest) (*endpoint, error) {
	p := local.Endpoint{
		ID:        newID(),
		Container: x.ID,
		Name:      name,
		Addr:      r.Addr,
		Addr6:     r.Addr6,
	}
	if r.MAC != "" {
		mac, err := net.ParseMAC(r.MAC)
		if err != nil || len(mac) != 6 {
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("invalid MAC address: %s", r.MAC))
		}

		p.MAC = apinetwork.HardwareAddr(mac)
	}

	p, err := b.nets.Join(n.ID, p, macOf)
	if err != nil {
		return nil, err
	}

	var random [4]byte
	_, _ = rand.Read(random[:]) // never fails on Linux
	return &endpoint{
		ID:        p.ID,
		NetworkID: n.ID,
		Addr:      p.Addr,
		Addr6:     p.Addr6,
		MAC:       p.MAC,
		Outside:   "shoal-" + hex.EncodeToString(random[:]),
		net:       n,
	}, nil
}

func (b *boxes) all() []*box {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]*box, 0, len(b.byID))
	for _, x := range b.byID {
		out = append(out, x)
	}
	return out
}
