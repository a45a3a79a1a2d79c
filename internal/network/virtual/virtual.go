// Package virtual load-balances connections to service VIPs. It does so with nftables inside the network namespace of
// the client container.
//
// A new connection of any protocol goes to a random backend, or to a fixed one if the service is sticky. An
// established connection stays with its backend even after that is removed; a UDP flow moves with its next datagram.
// [ResetConnections] ends the TCP connections to a backend that is gone.
// If a service has no backends, connections are refused instead of timing out.
//
// The package owns the tables named shoal_vip, touches no others, and keeps no state in memory.
package virtual

import (
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// tableName is the name of our tables in a container's namespace.
const tableName = "shoal_vip"

// Tables lists the tables that this package may create, for drift detection.
func Tables() []ruleset.Table {
	var out []ruleset.Table
	for _, f := range families {
		out = append(out, f.table())
	}
	return out
}

// family holds the parts of the rules that differ between IPv4 and IPv6.
type family struct{ rule.Family }

var families = []family{{rule.IPv4}, {rule.IPv6}}

func (f family) table() ruleset.Table {
	return ruleset.Table{Family: f.Number, Name: tableName, DynamicSets: []string{datagramsSet, contactedSet}}
}

// filter returns the VIPs in family f.
func (f family) filter(vips []network.VIP) []network.VIP {
	return slices.DeleteFunc(slices.Clone(vips), func(v network.VIP) bool {
		return network.FamilyOf(v.Addr) != f.IP
	})
}

// Apply replaces the namespace's VIPs, in one transaction per family, and flushes UDP flows to removed backends. A
// family without VIPs gets no table.
func Apply(ns *netns.Namespace, vips []network.VIP) error {
	for _, f := range families {
		if err := f.apply(ns, f.filter(vips)); err != nil {
			return err
		}
	}
	return nil
}

func (f family) apply(ns *netns.Namespace, vips []network.VIP) error {
	w, err := newWriter(f, ns)
	if err != nil {
		return err
	}
	defer w.conn.Close()

	if f.IP == network.IPv6 && len(vips) == 0 { // the common case; the kernel may even lack IPv6
		if exists, err := w.conn.HasTable(f.table()); err != nil || !exists {
			return nil
		}
	}

	w.DeleteTable()
	if len(vips) > 0 {
		w.AddTable()
		w.addRuleset(vips)
	}

	if err := w.flush(); err != nil {
		return err
	}

	return w.flushStaleFlows(ns, vips, true)
}

// Change does the same as [Apply] for a namespace that holds old. It writes only the difference (see [Arrange]),
// and one rule for each service if another goes. It does not repair drift, but recreates a missing table.
func Change(ns *netns.Namespace, old, vips []network.VIP) error {
	for _, f := range families {
		before, next := f.filter(old), f.filter(vips)
		if len(before)+len(next) == 0 {
			continue
		}
		if err := f.change(ns, before, next); err != nil {
			return err
		}
	}

	return nil
}

func (f family) change(ns *netns.Namespace, old, vips []network.VIP) error {
	before := make(map[netip.Addr]network.VIP, len(old))
	for _, v := range old {
		before[v.Addr] = v
	}

	gone := maps.Clone(before)
	for _, v := range vips {
		delete(gone, v.Addr)
	}

	if len(gone) == len(old) { // nothing stays
		return f.apply(ns, vips)
	}

	w, err := newWriter(f, ns)
	if err != nil {
		return err
	}
	defer w.conn.Close()

	w.removeServices(old, gone)

	var stale []network.VIP // services that may have flows to a removed backend
	for _, v := range vips {
		prev, ok := before[v.Addr]
		switch {
		case !ok:
			w.addService(v)
			stale = append(stale, v)
		case prev.Equal(v):
			continue
		case w.updateService(prev, v):
			stale = append(stale, v)
		}

		if idle := len(v.Backends) == 0; ok && idle != (len(prev.Backends) == 0) {
			w.setIdle(v, idle)
		}
	}

	if err := w.flush(); err != nil {
		return f.apply(ns, vips)
	}

	return w.flushStaleFlows(ns, stale, false)
}

// writer queues the changes to one family's table.
type writer struct {
	family
	ruleset.Writer
	conn  *ruleset.Conn
	batch ruleset.Batch
}

func newWriter(f family, ns *netns.Namespace) (*writer, error) {
	conn, err := ruleset.Connect(ns)
	if err != nil {
		return nil, err
	}

	w := &writer{family: f, conn: conn}
	w.Writer = w.batch.In(f.table())
	return w, nil
}

// flush commits the queued changes and forgets them.
func (w *writer) flush() error {
	err := w.conn.Commit(&w.batch)
	w.batch = ruleset.Batch{}
	return err
}

// addRuleset queues the base chains, the sets and all services.
//
// Each service gets its own rule instead of a map entry. A packet in flight during a replacement finishes under the
// old rules, but the kernel may already have emptied the old sets. For the same reason each service chain ends in a
// drop, so that the client retransmits a packet that found no backend.
func (w *writer) addRuleset(vips []network.VIP) {
	w.AddSet(w.datagrams())
	w.AddSet(w.idle())
	w.AddBaseChain("out", ruleset.NAT(ruleset.Output, ruleset.DestNAT), nil)
	w.AddBaseChain("refuse", ruleset.Filter(ruleset.Output, ruleset.Filtering), []rule.Rule{
		{w.Dest().NotIn(w.idle()), rule.Accept},
		{rule.TCP, rule.Reset},
		{w.Refuse},
	})
	w.addContactTracking()

	for _, v := range vips {
		w.addService(v)
	}
}

// idle returns the set of the VIPs without backends.
func (f family) idle() rule.Set { return rule.Set{Name: "idle", Key: f.Addr} }

func (w *writer) setIdle(v network.VIP, idle bool) {
	change := w.DeleteElements
	if idle {
		change = w.AddElements
	}
	change(w.idle(), []rule.Element{{Key: v.Addr.AsSlice()}})
}

func chainOf(v network.VIP) string { return "vip-" + v.Addr.String() }

// backendsOf returns the map from positions to a service's backends.
func (f family) backendsOf(v network.VIP) rule.Set {
	return rule.Set{Name: "backends-" + v.Addr.String(), Key: rule.TypeNumber, Value: f.Addr}
}

// addService queues a service's chain, its backend map and the rule that leads to the chain.
func (w *writer) addService(v network.VIP) {
	w.AddChain(chainOf(v), nil)
	w.AddSet(w.backendsOf(v))
	w.updateService(network.VIP{Addr: v.Addr}, v)
	if len(v.Backends) == 0 {
		w.setIdle(v, true)
	}

	w.addEntryRule(v)
}

func (w *writer) addEntryRule(v network.VIP) {
	w.AddRules("out", []rule.Rule{{w.Dest().Is(v.Addr.AsSlice()), rule.Goto(chainOf(v))}})
}

// removeServices undoes addService for those of the services in old that are in gone. It rewrites the entry rules of
// the others, which costs less than asking the kernel for the handles of single rules.
func (w *writer) removeServices(old []network.VIP, gone map[netip.Addr]network.VIP) {
	if len(gone) == 0 {
		return
	}

	w.FlushChain("out")
	for _, v := range old {
		if _, isGone := gone[v.Addr]; !isGone {
			w.addEntryRule(v)
			continue
		}

		w.DeleteChain(chainOf(v))
		w.DeleteSet(w.backendsOf(v))
		if len(v.Backends) == 0 {
			w.setIdle(v, false)
		}
	}
}

// updateService queues the difference between two states of a service. It reports whether flows may be stale.
func (w *writer) updateService(old, next network.VIP) (stale bool) {
	a, b := backendTable(old), backendTable(next)
	var del, add []rule.Element
	var removed, added []netip.Addr
	for i := range max(len(a), len(b)) {
		if i < len(a) && i < len(b) && a[i] == b[i] {
			continue
		}

		key := rule.Number(uint32(i))
		if i < len(a) {
			del = append(del, rule.Element{Key: key, Value: a[i].AsSlice()})
			removed = append(removed, a[i])
		}

		if i < len(b) {
			add = append(add, rule.Element{Key: key, Value: b[i].AsSlice()})
			added = append(added, b[i])
		}
	}

	m := w.backendsOf(next)
	w.DeleteElements(m, del)
	w.AddElements(m, add)
	if old.Sticky != next.Sticky || len(a) != len(b) {
		if len(a) > 0 {
			w.FlushChain(chainOf(next))
		}

		if len(b) > 0 {
			w.addBalanceRules(next, len(b))
		}
	}

	return len(a) == 0 || !isSubset(removed, added)
}

// isSubset reports whether every address in some is also in all.
func isSubset(some, all []netip.Addr) bool {
	set := make(map[netip.Addr]struct{}, len(all))
	for _, a := range all {
		set[a] = struct{}{}
	}
	return !slices.ContainsFunc(some, func(a netip.Addr) bool { _, ok := set[a]; return !ok })
}

// backendTable returns the contents of a service's backend map, by position.
func backendTable(v network.VIP) []netip.Addr {
	if !v.Sticky || len(v.Backends) == 0 {
		return v.Backends
	}

	slots := network.StickyTable(v.Backends)
	out := make([]netip.Addr, len(slots))
	for i, k := range slots {
		out[i] = v.Backends[k]
	}

	return out
}

// addBalanceRules queues the rules that pick one of n backends.
func (w *writer) addBalanceRules(v network.VIP, n int) {
	position := rule.Random(n)
	if v.Sticky {
		position = w.StickySlot()
	}

	backends := w.backendsOf(v)
	w.AddRules(chainOf(v), []rule.Rule{
		{rule.UDP, w.Dest().AddTo(w.datagrams())},
		{w.DNAT(position.Map(backends))},
		// A packet in flight while n changes may draw an empty position.
		{w.DNAT(rule.Constant(rule.Number(0)).Map(backends))},
		{rule.Drop},
	})
}
