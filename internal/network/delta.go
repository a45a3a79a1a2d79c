package network

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
)

// Delta holds the changes between two states of the routing mesh, so that agents need not receive the whole mesh.
// Removals apply before additions.
type Delta struct {
	// Gone means that the routing mesh was removed. No other field is set.
	Gone bool `json:",omitempty"`
	// Head holds the new mesh-wide settings if any of them changed.
	Head *Head `json:",omitempty"`

	DropNodes     []string     `json:",omitempty"`
	PutNodes      []Node       `json:",omitempty"`
	DropHostAddrs []netip.Addr `json:"DropOwn,omitempty"`
	PutHostAddrs  []netip.Addr `json:"PutOwn,omitempty"`
	DropEndpoints []netip.Addr `json:",omitempty"`
	PutEndpoints  []Endpoint   `json:",omitempty"`
	Ports         []PortDelta  `json:",omitempty"`
}

// Head holds the mesh-wide settings of an [Ingress].
type Head struct {
	Subnet  netip.Prefix
	Subnet6 netip.Prefix `json:"Subnet6,omitzero"`
	VNI     uint32
	Port    uint16
	// Encrypted means that the tunnels go through WireGuard.
	Encrypted bool `json:",omitempty"`
	// Switch is described at [Ingress].
	Switch cluster.SwitchStep `json:",omitempty"`
}

// PortDelta holds the changes to one published port. An unknown port is added.
type PortDelta struct {
	Protocol  string
	Published uint16
	// Gone means that the port is no longer published.
	Gone bool      `json:",omitempty"`
	Drop []Backend `json:",omitempty"`
	Put  []Backend `json:",omitempty"`
	// The other fields hold the port's current values, whether or not they changed.
	ServiceID  string              `json:",omitempty"`
	Target     uint16              `json:",omitempty"`
	Publishing *cluster.Publishing `json:",omitempty"`
	Gap        gap.Gap             `json:",omitzero"`
}

// Diff returns the changes from old to next, or nil if they are equal. Either may be nil. Their slices must be
// sorted, as [Ingress] describes.
func Diff(old, next *Ingress) *Delta {
	if next == nil {
		if old == nil {
			return nil
		}

		return &Delta{Gone: true}
	}

	d := &Delta{}
	if old == nil {
		d.Head = next.head()
		old = &Ingress{}
	} else if *old.head() != *next.head() {
		d.Head = next.head()
	}

	d.DropNodes, d.PutNodes = diffByKey(old.Nodes, next.Nodes, nodeID, cmp.Compare)
	d.DropHostAddrs, d.PutHostAddrs = diffByKey(old.HostAddrs, next.HostAddrs, identity, netip.Addr.Compare)
	d.DropEndpoints, d.PutEndpoints = diffByKey(old.Endpoints, next.Endpoints, endpointAddr, netip.Addr.Compare)
	d.Ports = diffPorts(old.Ports, next.Ports)

	changes := len(d.DropNodes) + len(d.PutNodes) + len(d.DropHostAddrs) + len(d.PutHostAddrs) +
		len(d.DropEndpoints) + len(d.PutEndpoints) + len(d.Ports)
	if d.Head == nil && changes == 0 {
		return nil
	}

	return d
}

// Apply returns old with the changes applied. It does not modify old, but shares unchanged parts with it. A nil Delta
// changes nothing. If old is not the state that d was computed from, the result is still well-formed.
func (d *Delta) Apply(old *Ingress) *Ingress {
	switch {
	case d == nil:
		return old
	case d.Gone:
		return nil
	}

	out := &Ingress{}
	if old != nil {
		*out = *old
	}

	if h := d.Head; h != nil {
		out.Subnet = h.Subnet
		out.Subnet6 = h.Subnet6
		out.VNI = h.VNI
		out.Port = h.Port
		out.Encrypted = h.Encrypted
		out.Switch = h.Switch
	}

	out.Nodes = patchByKey(out.Nodes, d.DropNodes, d.PutNodes, nodeID, cmp.Compare)
	out.HostAddrs = patchByKey(out.HostAddrs, d.DropHostAddrs, d.PutHostAddrs, identity, netip.Addr.Compare)
	out.Endpoints = patchByKey(out.Endpoints, d.DropEndpoints, d.PutEndpoints, endpointAddr, netip.Addr.Compare)
	out.Ports = patchPorts(out.Ports, d.Ports)
	return out
}

// Equal reports whether i and o are equal. Either may be nil.
func (i *Ingress) Equal(o *Ingress) bool {
	if i == nil || o == nil || i == o {
		return i == o
	}
	return *i.head() == *o.head() &&
		slices.Equal(i.Nodes, o.Nodes) &&
		slices.Equal(i.HostAddrs, o.HostAddrs) &&
		slices.Equal(i.Endpoints, o.Endpoints) &&
		slices.EqualFunc(i.Ports, o.Ports, Port.Equal)
}

func (i *Ingress) head() *Head {
	return &Head{i.Subnet, i.Subnet6, i.VNI, i.Port, i.Encrypted, i.Switch}
}

// differing yields the entries that differ between two slices sorted by key, as pairs with one key. An entry that one
// of the slices lacks is nil.
func differing[K, V any](old, next []V, key func(V) K, order func(a, b K) int, eq func(a, b V) bool) iter.Seq2[*V, *V] {
	return func(yield func(before, after *V) bool) {
		if len(old) > 0 && len(old) == len(next) && &old[0] == &next[0] {
			return
		}

		for i, j := 0, 0; i < len(old) || j < len(next); {
			var before, after *V
			switch {
			case i < len(old) && j < len(next) && eq(old[i], next[j]):
				i, j = i+1, j+1
				continue
			case j == len(next) || i < len(old) && order(key(old[i]), key(next[j])) < 0:
				before = &old[i]
				i++
			case i == len(old) || order(key(old[i]), key(next[j])) > 0:
				after = &next[j]
				j++
			default:
				before, after = &old[i], &next[j]
				i, j = i+1, j+1
			}

			if !yield(before, after) {
				return
			}
		}
	}
}

// diffByKey returns the removed keys and the new or changed values of two slices sorted by key.
func diffByKey[K any, V comparable](old, next []V, key func(V) K, order func(a, b K) int) (drop []K, put []V) {
	return diffByKeyFunc(old, next, key, order, func(a, b V) bool { return a == b })
}

// diffByKeyFunc is like diffByKey, but compares the values with eq.
func diffByKeyFunc[K, V any](
	old, next []V,
	key func(V) K,
	order func(a, b K) int,
	eq func(a, b V) bool,
) (drop []K, put []V) {
	for before, after := range differing(old, next, key, order, eq) {
		if after == nil {
			drop = append(drop, key(*before))
		} else {
			put = append(put, *after)
		}
	}
	return drop, put
}

// patchByKey removes the keys in drop from old, which is sorted by key, and then adds or replaces the values in put.
// The returned slice is sorted by key, and nil if empty.
func patchByKey[K comparable, V any](old []V, drop []K, put []V, key func(V) K, order func(a, b K) int) []V {
	if len(drop)+len(put) == 0 {
		return old
	}

	changes := make(map[K]*V, len(drop)+len(put)) // nil for a removal
	for _, k := range drop {
		changes[k] = nil
	}

	for i := range put {
		changes[key(put[i])] = &put[i]
	}

	out := make([]V, 0, len(old)+len(put))
	for _, k := range slices.SortedFunc(maps.Keys(changes), order) {
		i, found := slices.BinarySearchFunc(old, k, func(v V, k K) int { return order(key(v), k) })
		out = append(out, old[:i]...)
		if v := changes[k]; v != nil {
			out = append(out, *v)
		}

		old = old[i:]
		if found {
			old = old[1:]
		}
	}

	if len(out)+len(old) == 0 {
		return nil
	}
	return append(out, old...)
}

func identity[T any](v T) T { return v }

func nodeID(n Node) string { return n.ID }

func endpointAddr(e Endpoint) netip.Addr { return e.Addr }

func diffPorts(old, next []Port) []PortDelta {
	var out []PortDelta
	for before, after := range differing(old, next, Port.key, comparePorts, Port.Equal) {
		if after == nil {
			out = append(out, PortDelta{Protocol: before.Protocol, Published: before.Published, Gone: true})
			continue
		}

		d := PortDelta{Protocol: after.Protocol, Published: after.Published}
		d.ServiceID, d.Target = after.ServiceID, after.Target
		d.Publishing, d.Gap = after.Publishing, after.Gap
		d.Drop, d.Put = diffByKey(cmp.Or(before, &Port{}).Backends, after.Backends, identity, compareBackends)
		out = append(out, d)
	}

	return out
}

func patchPorts(old []Port, deltas []PortDelta) []Port {
	if len(deltas) == 0 {
		return old
	}

	all := make(map[portKey]Port, len(old))
	for _, p := range old {
		all[p.key()] = p
	}

	for _, d := range deltas {
		k := portKey{d.Protocol, d.Published}
		if d.Gone {
			delete(all, k)
			continue
		}

		backends := patchByKey(all[k].Backends, d.Drop, d.Put, identity, compareBackends)
		all[k] = Port{
			Protocol:   d.Protocol,
			Published:  d.Published,
			ServiceID:  d.ServiceID,
			Target:     d.Target,
			Backends:   backends,
			Publishing: d.Publishing,
			Gap:        d.Gap,
		}
	}

	return slices.SortedFunc(maps.Values(all), func(a, b Port) int { return comparePorts(a.key(), b.key()) })
}
