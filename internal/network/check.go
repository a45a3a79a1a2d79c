package network

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Finding describes a problem that a network check has found.
type Finding struct {
	// Network is the ID of the affected swarm network, or "" for the host's own networking.
	Network string `json:",omitempty"`
	// Node is the ID of the other node involved, if any.
	Node string `json:",omitempty"`
	What string
}

// String implements [fmt.Stringer].
func (f Finding) String() string { return f.What }

// MeshNetwork stands for the routing mesh in a [Finding].
const MeshNetwork = "ingress"

// Differences compares the state that a node has received, have, with the state derived from the records, want. It
// ignores versions, because a node's version lags when the changes do not concern it.
func Differences(want, have Desired) []Finding {
	var out []Finding
	report := func(id string, diffs []string) {
		for _, what := range diffs {
			out = append(out, Finding{Network: id, What: what})
		}
	}

	a, b := cmp.Or(want.Ingress, &Ingress{}), cmp.Or(have.Ingress, &Ingress{})
	report(MeshNetwork, describeDiff("settings", []Head{*a.head()}, []Head{*b.head()}, func(Head) string {
		return "of the tunnels"
	}))
	report(MeshNetwork, describeDiff("node", a.Nodes, b.Nodes, func(n Node) string { return n.ID }))
	report(MeshNetwork, describeDiff("client", a.HostAddrs, b.HostAddrs, netip.Addr.String))
	report(MeshNetwork, compareEndpoints(a.Endpoints, b.Endpoints))
	report(MeshNetwork, describeDiff("port", a.Ports, b.Ports, func(p Port) string {
		return fmt.Sprintf("%d/%s", p.Published, p.Protocol)
	}))

	received := map[string]*Overlay{}
	for _, o := range have.Overlays {
		received[o.ID] = o
	}

	for _, o := range want.Overlays {
		got := received[o.ID]
		delete(received, o.ID)
		switch {
		case got == nil:
			report(o.ID, []string{"the node has not received this network"})
		case !o.Equal(got):
			report(o.ID, compareOverlays(o, got))
		}
	}

	for _, id := range slices.Sorted(maps.Keys(received)) {
		report(id, []string{"the node has received this network but has no task on it"})
	}

	return out
}

func compareOverlays(a, b *Overlay) []string {
	settings := func(o *Overlay) []Overlay {
		s := *o
		s.Peers, s.Endpoints, s.VIPs, s.Names = nil, nil, nil, nil
		return []Overlay{s}
	}
	addr := func(a netip.Addr) string { return a.String() }
	return slices.Concat(
		describeDiff("settings", settings(a), settings(b), func(o Overlay) string { return "of " + o.ID }),
		describeDiff("node", a.Peers, b.Peers, func(p Peer) string { return p.NodeID }),
		compareEndpoints(a.Endpoints, b.Endpoints),
		describeDiff("virtual address", a.VIPs, b.VIPs, func(v VIP) string { return addr(v.Addr) }),
		describeDiff("name", a.Names, b.Names, func(n Name) string { return n.Name }),
	)
}

func compareEndpoints(a, b []Endpoint) []string {
	return describeDiff("address", a, b, func(e Endpoint) string { return e.Addr.String() })
}

// describeDiff returns one line for each key whose values differ between want and have.
func describeDiff[T any](kind string, want, have []T, key func(T) string) []string {
	texts := func(list []T) map[string]string {
		out := make(map[string]string, len(list))
		for _, x := range list {
			out[key(x)] = strings.TrimSpace(fmt.Sprintf("%+v", x))
		}

		return out
	}

	a, b := texts(want), texts(have)
	all := maps.Clone(b)
	maps.Copy(all, a)

	var out []string
	for _, k := range slices.Sorted(maps.Keys(all)) {
		w, inRecords := a[k]
		h, onNode := b[k]
		switch {
		case !onNode:
			out = append(out, fmt.Sprintf("%s %s: the cluster state has %s, the node received nothing", kind, k, w))
		case !inRecords:
			out = append(out, fmt.Sprintf("%s %s: the cluster state has nothing, the node received %s", kind, k, h))
		case w != h:
			out = append(out, fmt.Sprintf("%s %s: the cluster state has %s, the node received %s", kind, k, w, h))
		}
	}

	return out
}
