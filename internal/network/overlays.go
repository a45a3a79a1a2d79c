package network

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/template"
)

// Overlay is a network of the swarm with everything that a node needs that has a task on it. Values are not changed once
// they are made.
type Overlay struct {
	ID, Name string
	Subnets  []Subnet // that of IPv4 first
	// VNI is the VXLAN network identifier of the tunnels that carry it, and Port their UDP port.
	VNI  uint32
	Port uint16
	// MTU is what its interfaces are to have in bytes; 0 leaves it to the node.
	MTU int `json:",omitempty"`
	// Internal networks lead nowhere else.
	Internal bool `json:",omitempty"`
	// Encrypted says that its tunnels go through WireGuard, so that nothing of it leaves a node in plain text.
	Encrypted bool `json:",omitempty"`
	// Peers are the nodes with a task on it, by ID.
	Peers []Peer
	// Endpoints are the addresses of all its tasks that are assigned to a node and have not ended, by address.
	Endpoints []Endpoint
	// VIPs are the services' virtual addresses, by address.
	VIPs []VIP `json:",omitempty"`
	// Names are what the network's containers may ask for, in lower case, by name.
	Names []Name `json:",omitempty"`
}

// Subnet is one of a network's, of either family.
type Subnet struct {
	Prefix  netip.Prefix
	Gateway netip.Addr // an address of it that no task has
}

// Peer is a node that has a part of a network.
type Peer struct {
	NodeID   string
	Underlay netip.Addr // where tunnels to it go
	// Seal is how an encrypted network reaches it; zero on others.
	Seal Seal `json:"Seal,omitzero"`
}

// Seal is a node as others encrypt for it.
type Seal struct {
	Index uint16 // its number among the nodes, see cluster.Node.Index
	Key   string // its public key, see cluster.Encryption
	Port  uint16 // the UDP port at which it takes what is encrypted
}

// VIP is a service's virtual address.
type VIP struct {
	Addr     netip.Addr
	Backends []netip.Addr // of the same family; tasks that take new connections, by address; with none, connections are reset
	// Sticky has each container go to the same task.
	Sticky bool `json:",omitempty"`
}

// Equal says whether the two are the same.
func (v VIP) Equal(w VIP) bool {
	return v.Addr == w.Addr && v.Sticky == w.Sticky && slices.Equal(v.Backends, w.Backends)
}

// Name is what a name on a network stands for.
type Name struct {
	Name  string
	Addrs []netip.Addr // sorted; a name that is there but stands for nothing at the moment has none
	// Alias says that its addresses have another name, which is what they are called.
	Alias bool `json:",omitempty"`
}

// Equal says whether the two are the same.
func (o *Overlay) Equal(p *Overlay) bool {
	if o == p || o == nil || p == nil {
		return o == p
	}

	a, b := *o, *p // reflection looks at the rest, whatever that is: it takes its time with what is long
	for _, x := range []*Overlay{&a, &b} {
		x.Peers, x.Endpoints, x.VIPs, x.Names = nil, nil, nil, nil
	}

	return slices.Equal(o.Peers, p.Peers) && slices.Equal(o.Endpoints, p.Endpoints) && slices.EqualFunc(o.VIPs, p.VIPs, VIP.Equal) &&
		slices.EqualFunc(o.Names, p.Names, Name.Equal) && reflect.DeepEqual(a, b)
}

// Equal says whether the two are the same.
func (n Name) Equal(m Name) bool {
	return n.Name == m.Name && n.Alias == m.Alias && slices.Equal(n.Addrs, m.Addrs)
}

// DeriveOverlays returns the swarm's networks that have tasks, but for the routing mesh, by ID. in.Network is not looked
// at.
//
// A task has an endpoint from the moment it has a node until it has ended. It is a backend of its service's virtual
// address, and found by its service's names, while it runs, is meant to run and its node is not down. A service is found
// by its name and its aliases on the network: by its virtual address if it has one, else by its tasks' addresses; these
// are always found by tasks.NAME. A task is also found by what its container calls itself, its host name, and by the
// container's short ID, unless a service or another container is called so. A plain container is found by its names.
// Nodes that cannot encrypt have no part in encrypted networks.
func DeriveOverlays(in Input, networks []*cluster.Network) []*Overlay {
	d := derivation{nodes: map[string]peerState{}, networks: map[string]*overlayBuilder{}}
	for _, n := range networks {
		if _, _, ok := n.Subnet(); n.Spec.Ingress || !ok || n.VNI() == 0 {
			continue
		}

		var subnets []Subnet
		for _, c := range n.Subnets() {
			subnets = append(subnets, Subnet{c.Subnet, c.Gateway})
		}

		slices.SortStableFunc(subnets, func(a, b Subnet) int { return cmp.Compare(a.Prefix.Addr().BitLen(), b.Prefix.Addr().BitLen()) })
		d.networks[n.ID] = &overlayBuilder{
			peers:   map[string]Peer{},
			taken:   map[netip.Addr]bool{},
			running: map[string][]netip.Addr{},
			names:   map[string][]netip.Addr{},
			aliases: map[string]bool{},
			hosts:   map[string][]netip.Addr{},
			overlay: Overlay{
				ID:        n.ID,
				Name:      n.Spec.Name,
				Subnets:   subnets,
				VNI:       n.VNI(),
				Port:      in.Port,
				MTU:       n.MTU(),
				Internal:  n.Spec.Internal,
				Encrypted: n.Encrypted(),
			},
		}
	}

	if len(d.networks) == 0 {
		return nil
	}

	for _, n := range in.Nodes {
		if u := underlayAddr(n); u.IsValid() {
			d.nodes[n.ID] = peerState{
				peer: Peer{
					NodeID:   n.ID,
					Underlay: u,
				},
				wireGuard: wireGuardPeerOf(n),
				reachable: n.Status.State != swarm.NodeStateDown,
				record:    n,
			}
		}
	}

	for _, t := range slices.SortedFunc(slices.Values(in.Tasks), func(a, b *cluster.Task) int { return cmp.Compare(a.ID, b.ID) }) {
		d.addTask(t)
	}

	for _, s := range slices.SortedFunc(slices.Values(in.Services), func(a, b *cluster.Service) int { return cmp.Compare(a.ID, b.ID) }) {
		for _, n := range s.Spec.TaskTemplate.Networks {
			if ob := d.networks[n.Target]; ob != nil {
				ob.addService(s, n.Aliases)
			}
		}
	}

	var out []*Overlay
	for _, ob := range d.networks {
		if len(ob.overlay.Endpoints) > 0 {
			out = append(out, ob.build())
		}
	}

	slices.SortFunc(out, func(a, b *Overlay) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// derivation is what one derivation has gathered.
type derivation struct {
	nodes    map[string]peerState
	networks map[string]*overlayBuilder
}

type peerState struct {
	peer      Peer
	wireGuard Seal // zero: it cannot encrypt
	reachable bool
	record    *cluster.Node
}

// wireGuardPeerOf is how others encrypt for a node; zero if it has not said.
func wireGuardPeerOf(n *cluster.Node) Seal {
	if n.Encryption.Key == "" || n.Index == 0 {
		return Seal{}
	}
	return Seal{Index: n.Index, Key: n.Encryption.Key, Port: n.Encryption.Port}
}

// peerFor is the node as a peer of a network, false if it cannot be one: no other node is to send it anything in plain text.
func (s peerState) peerFor(o *Overlay) (Peer, bool) {
	if !o.Encrypted {
		return s.peer, true
	}
	s.peer.Seal = s.wireGuard
	return s.peer, s.wireGuard != Seal{}
}

// overlayBuilder is a network that is not sorted yet.
type overlayBuilder struct {
	overlay Overlay
	peers   map[string]Peer
	running map[string][]netip.Addr // by service: tasks that take connections
	taken   map[netip.Addr]bool
	names   map[string][]netip.Addr
	aliases map[string]bool         // by name: an alias for all that have it
	hosts   map[string][]netip.Addr // by what tasks' containers call themselves
}

func (d *derivation) addTask(t *cluster.Task) {
	n, ok := d.nodes[t.NodeID]
	if !ok || t.Ended() {
		return
	}

	for _, a := range t.NetworksAttachments {
		ob := d.networks[a.Network.ID]
		addr := t.Address(a.Network.ID)
		if ob == nil || !addr.IsValid() || ob.taken[addr] { // claims rule the last out
			continue
		}

		peer, ok := n.peerFor(&ob.overlay)
		if !ok {
			continue
		}

		ob.taken[addr] = true
		addrs := []netip.Addr{addr}
		addr6 := t.Address6(a.Network.ID)
		if addr6.IsValid() && !ob.taken[addr6] {
			ob.taken[addr6] = true
			addrs = append(addrs, addr6)
		}

		ob.overlay.Endpoints = append(ob.overlay.Endpoints, Endpoint{Addr: addr, Addr6: addr6, NodeID: t.NodeID})
		ob.peers[t.NodeID] = peer
		if t.Status.State != swarm.TaskStateRunning || !t.WantsToRun() || !n.reachable {
			continue
		}

		if t.Attaches() {
			for _, n := range t.Spec.Networks {
				for i, name := range n.Aliases {
					ob.addName(name, i > 0, addrs...)
				}
			}

			continue
		}

		ob.running[t.ServiceID] = append(ob.running[t.ServiceID], addrs...)
		slot := strconv.Itoa(t.Slot)
		if t.Slot == 0 {
			slot = t.NodeID
		}

		ob.addName(t.ServiceName+"."+slot+"."+t.ID, false, addrs...)
		for _, h := range hostNames(t, n.record) {
			ob.hosts[h] = append(ob.hosts[h], addrs...)
		}
	}
}

// shortIDLength is how many letters of a container's ID are its host name if it has no other.
const shortIDLength = 12

// hostNames are what a task's container is called besides the task's name, in lower case.
func hostNames(t *cluster.Task, n *cluster.Node) []string {
	var names []string
	if c := t.Status.ContainerStatus; c != nil && len(c.ContainerID) >= shortIDLength {
		names = append(names, strings.ToLower(c.ContainerID[:shortIDLength]))
	}

	node := template.Node{
		ID:           n.ID,
		Hostname:     n.Description.Hostname,
		OS:           n.Description.Platform.OS,
		Architecture: n.Description.Platform.Architecture,
	}
	if h := strings.ToLower(template.Hostname(t, node)); h != "" && !slices.Contains(names, h) {
		names = append(names, h)
	}

	return names
}

func (ob *overlayBuilder) addName(name string, alias bool, addrs ...netip.Addr) {
	name = strings.ToLower(name)
	_, known := ob.names[name]
	ob.names[name] = append(ob.names[name], addrs...)
	ob.aliases[name] = alias && (ob.aliases[name] || !known)
}

// addService adds what a service of the network is found by.
func (ob *overlayBuilder) addService(s *cluster.Service, aliases []string) {
	o := &ob.overlay
	running := slices.SortedFunc(slices.Values(ob.running[s.ID]), netip.Addr.Compare)
	var addrs []netip.Addr
	for _, v := range s.Endpoint.VirtualIPs {
		addr := v.Addr.Addr()
		if v.NetworkID == o.ID && v.Addr.IsValid() && !ob.taken[addr] {
			ob.taken[addr] = true
			addrs = append(addrs, addr)
			publishing, _ := cluster.PublishingOf(s.Spec.Labels)
			v := VIP{Addr: addr, Sticky: publishing != nil && publishing.Sticky}
			for _, a := range running {
				if a.BitLen() == addr.BitLen() {
					v.Backends = append(v.Backends, a)
				}
			}

			o.VIPs = append(o.VIPs, v)
		}
	}

	if addrs == nil {
		addrs = running
	}

	for _, n := range slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(aliases), s.Spec.Name)))) {
		ob.addName(n, n != s.Spec.Name, addrs...)
		ob.addName("tasks."+n, true, running...)
	}
}

// build sorts what was gathered.
func (ob *overlayBuilder) build() *Overlay {
	o := &ob.overlay
	for name, addrs := range ob.hosts {
		if _, taken := ob.names[name]; !taken {
			ob.addName(name, true, addrs...)
		}
	}

	for _, peer := range ob.peers {
		o.Peers = append(o.Peers, peer)
	}

	for name, addrs := range ob.names {
		slices.SortFunc(addrs, netip.Addr.Compare)
		o.Names = append(o.Names, Name{name, slices.Compact(addrs), ob.aliases[name]})
	}

	slices.SortFunc(o.Peers, func(a, b Peer) int { return cmp.Compare(a.NodeID, b.NodeID) })
	slices.SortFunc(o.Endpoints, func(a, b Endpoint) int { return a.Addr.Compare(b.Addr) })
	slices.SortFunc(o.VIPs, func(a, b VIP) int { return a.Addr.Compare(b.Addr) })
	slices.SortFunc(o.Names, func(a, b Name) int { return cmp.Compare(a.Name, b.Name) })
	return o
}
