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
	"shoal.dev/shoal/internal/cluster/gap"
)

// Overlay holds everything that a node needs to run tasks on an overlay network. It is immutable.
type Overlay struct {
	ID, Name string
	Subnets  []Subnet // IPv4 first
	// VNI is the VXLAN network identifier, and Port the UDP port of the tunnels.
	VNI  uint32
	Port uint16
	// MTU is the MTU of its interfaces, in bytes. If 0, each node chooses.
	MTU int `json:",omitempty"`
	// Internal means that the network has no access to the outside.
	Internal bool `json:",omitempty"`
	// Encrypted means that the tunnels go through WireGuard.
	Encrypted bool `json:",omitempty"`
	// Switch is the step of a switch to encryption that the network is prepared for, while it is still plain.
	Switch cluster.SwitchStep `json:",omitempty"`
	// Peers are the nodes with a task on the network, sorted by ID.
	Peers []Peer
	// Endpoints are the addresses of all assigned tasks that have not exited, sorted by address.
	Endpoints []Endpoint
	// VIPs are the services' virtual addresses, sorted by address.
	VIPs []VIP `json:",omitempty"`
	// TaskGaps are the addresses that a replica keeps from task to task, while connections to them wait. They are
	// sorted.
	TaskGaps []VIP `json:",omitempty"`
	// Sleepers are the services that may sleep, and have a possible caller on the network.
	Sleepers []Sleeper `json:",omitempty"`
	// Names are the network's DNS names, in lower case and sorted. Some hold for one stack; see [Name.Scope].
	Names []Name `json:",omitempty"`
}

// Subnet is an IPv4 or IPv6 subnet of an overlay network.
type Subnet struct {
	Prefix  netip.Prefix
	Gateway netip.Addr // reserved; never assigned to a task
}

// Peer is a node that takes part in a network.
type Peer struct {
	NodeID   string
	Underlay netip.Addr // destination of tunnels to the node
	// WireGuard is the node's WireGuard identity. It is zero unless [Overlay.NeedsWireGuard].
	WireGuard WireGuardIdentity `json:"Seal,omitzero"`
}

// WireGuardIdentity identifies a node as a WireGuard peer.
type WireGuardIdentity struct {
	Index uint16 // see cluster.Node.Index
	Key   string // public key; see cluster.Encryption
	Port  uint16 // UDP listen port
}

// VIP is a service's virtual address.
type VIP struct {
	Addr     netip.Addr
	Backends []netip.Addr // tasks that take new connections, sorted, in Addr's family; if none, connections are reset
	// Sticky pins each client container to one task.
	Sticky bool `json:",omitempty"`
	// Gap is set while new TCP connections wait, whether or not there are backends.
	Gap gap.Gap `json:",omitzero"`
	// OpenPorts are exempt from the gap, because a starting task listens on them. They are sorted.
	OpenPorts []uint16 `json:",omitempty"`
	// IsOfTask marks a task's address, as in [Overlay.TaskGaps]. Its connections are neither translated nor refused.
	IsOfTask bool `json:",omitempty"`
	// IsWatched marks the address of a [Sleeper] in the rules of a caller, and IsHeld one to which connections wait.
	IsWatched, IsHeld bool `json:"-"`
}

// Equal reports whether v and w are equal.
func (v VIP) Equal(w VIP) bool {
	return v.Addr == w.Addr && v.Sticky == w.Sticky && slices.Equal(v.Backends, w.Backends) &&
		v.hasGapOf(w) && v.IsOfTask == w.IsOfTask && v.IsWatched == w.IsWatched && v.IsHeld == w.IsHeld
}

// Name is a DNS name on an overlay network.
type Name struct {
	Name  string
	Addrs []netip.Addr // sorted; empty if the name exists but currently has no addresses
	// Alias means that reverse lookups should prefer another name.
	Alias bool `json:",omitempty"`
}

// Equal reports whether o and p are equal. Either may be nil.
func (o *Overlay) Equal(p *Overlay) bool {
	if o == p || o == nil || p == nil {
		return o == p
	}

	// Reflection covers any future field but is slow, so the long slices are compared directly.
	a, b := *o, *p
	for _, x := range []*Overlay{&a, &b} {
		x.Peers, x.Endpoints, x.VIPs, x.Names = nil, nil, nil, nil
	}

	return slices.Equal(o.Peers, p.Peers) &&
		slices.Equal(o.Endpoints, p.Endpoints) &&
		slices.EqualFunc(o.VIPs, p.VIPs, VIP.Equal) &&
		slices.EqualFunc(o.Names, p.Names, Name.Equal) &&
		reflect.DeepEqual(a, b)
}

// KeepsBackendsOf reports whether o has all of old's VIPs, with the same options, gaps and sleepers, and at least
// the same backends.
func (o *Overlay) KeepsBackendsOf(old *Overlay) bool {
	hasSameSleepers := slices.EqualFunc(o.Sleepers, old.Sleepers, Sleeper.Equal)
	if !hasSameSleepers || !slices.EqualFunc(o.TaskGaps, old.TaskGaps, VIP.Equal) {
		return false
	}

	for _, was := range old.VIPs {
		i, found := slices.BinarySearchFunc(o.VIPs, was, compareVIPs)
		if !found || o.VIPs[i].Sticky != was.Sticky || !o.VIPs[i].hasGapOf(was) {
			return false
		}

		for _, backend := range was.Backends {
			if _, found := slices.BinarySearchFunc(o.VIPs[i].Backends, backend, netip.Addr.Compare); !found {
				return false
			}
		}
	}

	return true
}

// Equal reports whether n and m are equal.
func (n Name) Equal(m Name) bool {
	return n.Name == m.Name && n.Alias == m.Alias && slices.Equal(n.Addrs, m.Addrs)
}

// DeriveOverlays computes the overlay networks that have tasks, sorted by ID. It skips the ingress network and
// ignores in.Network. Nodes without a public key take no part in encrypted networks.
//
// A task has an endpoint from its assignment until it exits. It is a VIP backend and in DNS while it
// [cluster.Task.TakesConnections] and its node is not down. Names resolve as follows:
//
//   - A service's name and aliases resolve to its VIP, or to its tasks if it has none. While the first replica has
//     taken the VIP, they also resolve to any further replicas.
//   - tasks.NAME always resolves to the tasks.
//   - A task's name resolves to the task. So do its hostname and short container ID, unless a service or another
//     container has that name.
//   - In the mode compose, the given hostname and the Compose name of a service's only replica resolve to the VIP,
//     except for the task itself.
//   - A plain container's names resolve to the container.
//   - For the tasks of a stack, the aliases of its own services come before those of others.
//   - While a [Sleeper] has no running task, the tasks that wait for their start take the place of running ones.
func DeriveOverlays(in Input, networks []*cluster.Network) []*Overlay {
	builders := map[string]*overlayBuilder{}
	for _, n := range networks {
		if settings, ok := in.settingsOf(n); ok {
			builders[n.ID] = newOverlayBuilder(settings)
		}
	}
	if len(builders) == 0 {
		return nil
	}

	d := derivation{nodes: indexPeers(in.Nodes), networks: builders}
	d.addRecords(in)

	var out []*Overlay
	for _, ob := range builders {
		if len(ob.overlay.Endpoints) > 0 {
			out = append(out, ob.build())
		}
	}

	slices.SortFunc(out, func(a, b *Overlay) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// settingsOf returns a network without members. It returns false for the ingress network, and for a network that has
// no subnet or VNI yet.
func (in Input) settingsOf(n *cluster.Network) (Overlay, bool) {
	if _, _, ok := n.Subnet(); n.Spec.Ingress || !ok || n.VNI() == 0 {
		return Overlay{}, false
	}

	var subnets []Subnet
	for _, c := range n.Subnets() {
		subnets = append(subnets, Subnet{c.Subnet, c.Gateway})
	}
	slices.SortStableFunc(subnets, func(a, b Subnet) int {
		return cmp.Compare(a.Prefix.Addr().BitLen(), b.Prefix.Addr().BitLen())
	})

	return Overlay{
		ID:        n.ID,
		Name:      n.Spec.Name,
		Subnets:   subnets,
		VNI:       n.VNI(),
		Port:      in.Port,
		MTU:       n.MTU(),
		Internal:  n.Spec.Internal,
		Encrypted: n.Encrypted(),
		Switch:    in.preparation(n),
	}, true
}

// indexPeers returns the nodes that have a tunnel address, by ID.
func indexPeers(nodes []*cluster.Node) map[string]peerState {
	peers := make(map[string]peerState, len(nodes))
	for _, n := range nodes {
		if u := n.TunnelAddr(); u.IsValid() {
			peers[n.ID] = peerState{
				peer:      Peer{NodeID: n.ID, Underlay: u},
				wireGuard: wireGuardIdentityOf(n),
				record:    n,
			}
		}
	}
	return peers
}

// addRecords adds the tasks and services of in to their networks.
func (d *derivation) addRecords(in Input) {
	for _, t := range slices.SortedFunc(slices.Values(in.Tasks), d.compareByAddressUse) {
		d.addTask(t)
	}
	d.addSleepers(in)

	for _, s := range slices.SortedFunc(slices.Values(in.Services), compareServices) {
		for _, n := range s.Networks() {
			if ob := d.networks[n.Target]; ob != nil {
				ob.addService(s, n)
			}
		}
	}
}

// derivation holds the working state of DeriveOverlays.
type derivation struct {
	nodes    map[string]peerState
	networks map[string]*overlayBuilder
}

type peerState struct {
	peer      Peer
	wireGuard WireGuardIdentity // zero if the node cannot encrypt
	record    *cluster.Node
}

// wireGuardIdentityOf returns n's WireGuard identity, or zero if n has no key or index yet.
func wireGuardIdentityOf(n *cluster.Node) WireGuardIdentity {
	if n.Encryption.Key == "" || n.Index == 0 {
		return WireGuardIdentity{}
	}
	return WireGuardIdentity{Index: n.Index, Key: n.Encryption.Key, Port: n.Encryption.Port}
}

// peerFor returns the node as a peer of o. It returns false if o is encrypted and the node has no key, so that it is
// never sent plaintext.
func (s peerState) peerFor(o *Overlay) (Peer, bool) {
	if o.NeedsWireGuard() {
		s.peer.WireGuard = s.wireGuard
	}
	return s.peer, !o.Encrypted || s.wireGuard != WireGuardIdentity{}
}

// overlayBuilder collects the unsorted parts of an Overlay.
type overlayBuilder struct {
	overlay  Overlay
	peers    map[string]Peer
	running  map[string][]netip.Addr // backends by service ID
	starting map[string][]netip.Addr // starting tasks by service ID; they are backends while no task runs
	taken    map[netip.Addr]bool
	names    map[string][]netip.Addr
	aliases  map[string]bool         // names that were only ever added as an alias
	hosts    map[string][]netip.Addr // by hostname and short container ID
	byStack  stackNames

	replicas map[string][]replicaName // by service ID

	// listening holds the sockets of the starting tasks that have opened a port, by service ID.
	listening map[string][]*cluster.Sockets

	takenVIPs map[netip.Addr]addressUse // the endpoints of tasks with TakesVIP
	further   map[string][]netip.Addr   // by service ID: the backends above the first slot
	sleeping  map[string][]netip.Addr   // by service ID: what names resolve to while no task runs; may be nil
}

func newOverlayBuilder(settings Overlay) *overlayBuilder {
	return &overlayBuilder{
		overlay:  settings,
		peers:    map[string]Peer{},
		starting: map[string][]netip.Addr{},
		taken:    map[netip.Addr]bool{},
		running:  map[string][]netip.Addr{},
		names:    map[string][]netip.Addr{},
		aliases:  map[string]bool{},
		hosts:    map[string][]netip.Addr{},
		byStack:  stackNames{},
		replicas: map[string][]replicaName{},

		takenVIPs: map[netip.Addr]addressUse{},
		listening: map[string][]*cluster.Sockets{},
		further:   map[string][]netip.Addr{},
	}
}

func (d *derivation) addTask(t *cluster.Task) {
	n, ok := d.nodes[t.NodeID]
	if !ok || t.Ended() {
		return
	}

	lost := n.record.IsDownFor(t.ID)
	for _, a := range t.NetworksAttachments {
		ob := d.networks[a.Network.ID]
		addr := t.Address(a.Network.ID)
		if ob == nil || !addr.IsValid() {
			continue
		}

		peer, ok := n.peerFor(&ob.overlay)
		if !ok {
			continue
		}

		if ob.taken[addr] { // only the successive tasks of a replica that has taken its VIP share an address
			if t.TakesVIP {
				ob.peers[t.NodeID] = peer // the node needs the network before this task can take over
			}
			continue
		}

		ob.taken[addr] = true
		addrs := []netip.Addr{addr}
		addr6 := t.Address6(a.Network.ID)
		if addr6.IsValid() && !ob.taken[addr6] {
			ob.taken[addr6] = true
			addrs = append(addrs, addr6)
		}

		if t.TakesVIP {
			for _, a := range addrs {
				ob.takenVIPs[a] = d.addressUseOf(t)
			}
		}

		ob.overlay.Endpoints = append(ob.overlay.Endpoints, Endpoint{
			Addr:   addr,
			Addr6:  addr6,
			NodeID: t.NodeID,
			Lost:   lost,
		})
		ob.peers[t.NodeID] = peer
		ob.byStack.add(t.Labels[cluster.LabelStack], "", addr)
		if lost || t.IsSide() {
			continue
		}

		// As under Compose, a task resolves before it is healthy: its health check may call its own service, or pass
		// only after another service has connected and set it up.
		isStarting := t.WantsToRun() && (t.Status.State == swarm.TaskStateStarting || t.IsUnhealthy())
		if isStarting && cluster.IsComposeMode(t.Labels) {
			ob.starting[t.ServiceID] = append(ob.starting[t.ServiceID], addrs...)
			if t.HasListener() {
				ob.listening[t.ServiceID] = append(ob.listening[t.ServiceID], t.Sockets)
			}
		}
		if !t.TakesConnections() {
			continue
		}

		if t.IsAttachment() {
			for _, n := range t.Spec.Networks {
				for i, name := range n.Aliases {
					ob.addName(name, i > 0, addrs...)
				}
			}

			continue
		}

		ob.running[t.ServiceID] = append(ob.running[t.ServiceID], addrs...)
		if t.Slot > 1 && cluster.IsComposeMode(t.Labels) {
			ob.further[t.ServiceID] = append(ob.further[t.ServiceID], addrs...)
		}

		slot := strconv.Itoa(t.Slot)
		if t.Slot == 0 {
			slot = t.NodeID
		}

		ob.addName(t.ServiceName+"."+slot+"."+t.ID, false, addrs...)
		ob.addHostNames(t, n.record, addrs)
	}
}

func (ob *overlayBuilder) addName(name string, alias bool, addrs ...netip.Addr) {
	name = strings.ToLower(name)
	_, known := ob.names[name]
	ob.names[name] = append(ob.names[name], addrs...)
	ob.aliases[name] = alias && (ob.aliases[name] || !known)
}

// addService adds the VIPs and names of a service.
func (ob *overlayBuilder) addService(s *cluster.Service, attachment swarm.NetworkAttachmentConfig) {
	aliases := attachment.Aliases
	running := slices.SortedFunc(slices.Values(ob.running[s.ID]), netip.Addr.Compare)
	if len(running) == 0 {
		running = slices.SortedFunc(slices.Values(ob.starting[s.ID]), netip.Addr.Compare)
	}

	tasks := running
	if len(tasks) == 0 {
		tasks = ob.sleeping[s.ID]
	}

	addrs := ob.addVIPs(s, running)
	ob.pointReplicaNamesAtVIPs(s, attachment, addrs)
	hasVIP := addrs != nil // otherwise the addresses are the tasks', whose reverse lookups must tell them apart
	if !hasVIP {
		addrs = tasks
	} else if cluster.IsComposeMode(s.Spec.Labels) {
		addrs = withFixedAddress(addrs, cluster.FixedAddress(attachment), running)
		ob.addFixedAddressGap(s, attachment)
	}

	for _, n := range slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(aliases), s.Spec.Name)))) {
		ob.addName(n, n != s.Spec.Name || !hasVIP, addrs...)
		ob.addName("tasks."+n, true, tasks...)
	}

	for _, alias := range aliases {
		ob.byStack.add(s.Spec.Labels[cluster.LabelStack], alias, addrs...)
		ob.byStack.add(s.Spec.Labels[cluster.LabelStack], "tasks."+alias, tasks...)
	}
}

// addVIPs adds the VIPs of a service. It returns the addresses for the service's names, or nil if it has no VIP.
func (ob *overlayBuilder) addVIPs(s *cluster.Service, running []netip.Addr) (addrs []netip.Addr) {
	isBalanced := true
	for _, v := range s.Endpoint.VirtualIPs {
		addr := v.Addr.Addr()
		_, isOfReplica := ob.takenVIPs[addr]
		isDuplicate := ob.taken[addr] && !isOfReplica
		if v.NetworkID != ob.overlay.ID || !v.Addr.IsValid() || isDuplicate {
			continue
		}

		ob.taken[addr] = true
		addrs = append(addrs, addr)
		publishing, _ := cluster.PublishingOf(s.Spec.Labels)
		vip := VIP{Addr: addr, Sticky: publishing != nil && publishing.Sticky}
		vip.Gap, vip.OpenPorts = ob.findGap(s)
		for _, a := range running {
			if a.BitLen() == addr.BitLen() && a != addr {
				vip.Backends = append(vip.Backends, a)
			}
		}

		if ob.leavesVIPToTask(vip) {
			isBalanced = false
			ob.addTaskAddressGap(addr, s)
			continue
		}
		ob.overlay.VIPs = append(ob.overlay.VIPs, vip)
	}

	if !isBalanced { // after scaling up, clients find the other replicas by DNS, as under Compose
		addrs = append(addrs, ob.further[s.ID]...)
	}
	return addrs
}

// build returns the finished, sorted Overlay.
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
	o.Names = append(o.Names, ob.byStack.list()...)

	slices.SortFunc(o.Peers, func(a, b Peer) int { return cmp.Compare(a.NodeID, b.NodeID) })
	slices.SortFunc(o.Endpoints, func(a, b Endpoint) int { return a.Addr.Compare(b.Addr) })
	slices.SortFunc(o.TaskGaps, compareVIPs)
	o.VIPs = sortVIPs(o.VIPs)
	slices.SortFunc(o.Names, func(a, b Name) int { return cmp.Compare(a.Name, b.Name) })
	return o
}

// sortVIPs sorts by address. If damaged records list an address twice, the first entry wins, because an [OverlayDelta]
// identifies a VIP by its address.
func sortVIPs(vips []VIP) []VIP {
	slices.SortStableFunc(vips, compareVIPs)
	return slices.CompactFunc(vips, func(a, b VIP) bool { return a.Addr == b.Addr })
}

func compareVIPs(a, b VIP) int { return a.Addr.Compare(b.Addr) }
