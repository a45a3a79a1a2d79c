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
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
)

// tableName is the name of our tables in a container's namespace.
const tableName = "shoal_vip"

// Tables lists the tables that this package may create, for drift detection.
func Tables() []ruleset.Table {
	var out []ruleset.Table
	for _, f := range families {
		dynamic := []string{datagramsSet, contactedSet}
		out = append(out, ruleset.Table{Family: byte(f.nft), Name: tableName, DynamicSets: dynamic})
	}
	return out
}

// family holds the parts of the rules that differ between IPv4 and IPv6.
type family struct {
	network.Family
	nft         nftables.TableFamily
	dstOffset   uint32 // byte offset of the destination address (RFC 791, RFC 8200)
	addrType    nftables.SetDatatype
	natFamily   uint32
	unreachable uint8 // ICMP code for "port unreachable" (RFC 792, RFC 4443)
}

var families = []family{
	{network.IPv4, nftables.TableFamilyIPv4, 16, nftables.TypeIPAddr, unix.NFPROTO_IPV4, 3},
	{network.IPv6, nftables.TableFamilyIPv6, 24, nftables.TypeIP6Addr, unix.NFPROTO_IPV6, 4},
}

// filter returns the VIPs in family f.
func (f family) filter(vips []network.VIP) []network.VIP {
	return slices.DeleteFunc(slices.Clone(vips), func(v network.VIP) bool {
		return network.FamilyOf(v.Addr) != f.Family
	})
}

// reg1 is NFT_REG_1, the first register of nftables expressions (uapi/linux/netfilter/nf_tables.h).
const reg1 = 1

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
	defer w.close()

	if f.Family == network.IPv6 && len(vips) == 0 { // the common case; the kernel may even lack IPv6
		tables, err := w.conn.ListTablesOfFamily(f.nft)
		if err != nil || !slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == tableName }) {
			return nil
		}
	}

	// Add the table first, because deleting a missing table would fail.
	w.conn.AddTable(w.table)
	w.conn.DelTable(w.table)
	if len(vips) > 0 {
		w.conn.AddTable(w.table)
		w.addRuleset(vips)
	}

	if err := w.flush(); err != nil {
		return err
	}

	return w.flushStaleFlows(ns, vips, true)
}

// Change does the same as [Apply] for a namespace that holds old. It writes only the difference, in time proportional
// to it; see [Arrange]. It does not repair drift, but recreates a missing table.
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
	defer w.close()

	w.removeServices(gone)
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

// writer queues the messages of the transaction and keeps the first error.
type writer struct {
	family
	conn   *nftables.Conn
	table  *nftables.Table
	nextID uint32
	err    error
}

func newWriter(f family, ns *netns.Namespace) (*writer, error) {
	conn, err := ruleset.Connect(ns)
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	return &writer{family: f, conn: conn, table: &nftables.Table{Family: f.nft, Name: tableName}}, nil
}

// close closes the connection in the background. The kernel's grace period takes 15 ms, twenty times the change
// itself.
func (w *writer) close() { go w.conn.CloseLasting() }

// flush commits the queued messages.
func (w *writer) flush() error {
	if w.err != nil {
		return w.err
	}
	if err := w.conn.Flush(); err != nil {
		return fmt.Errorf("change nftables: %w", err)
	}
	return nil
}

func (w *writer) keepErr(err error) {
	if w.err == nil {
		w.err = err
	}
}

// addRuleset queues the base chains, the sets and all services.
//
// Each service gets its own rule instead of a map entry. A packet in flight during a replacement finishes under the
// old rules, but the kernel may already have emptied the old sets. For the same reason each service chain ends in a
// drop, so that the client retransmits a packet that found no backend.
func (w *writer) addRuleset(vips []network.VIP) {
	out, refuse := w.chain("out"), w.chain("refuse")
	out.Type = nftables.ChainTypeNAT
	out.Hooknum = nftables.ChainHookOutput
	out.Priority = nftables.ChainPriorityNATDest
	refuse.Type = nftables.ChainTypeFilter
	refuse.Hooknum = nftables.ChainHookOutput
	refuse.Priority = nftables.ChainPriorityFilter

	w.conn.AddChain(out)
	w.conn.AddChain(refuse)
	w.keepErr(w.conn.AddSet(w.datagrams(), nil))
	w.keepErr(w.conn.AddSet(w.idle(), nil))
	w.addContactTracking()

	w.addRule(refuse,
		w.loadDestination(),
		&expr.Lookup{SourceRegister: reg1, SetName: idleSet, Invert: true},
		&expr.Verdict{Kind: expr.VerdictAccept})
	w.addRule(refuse,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	w.addRule(refuse, &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: w.unreachable})

	for _, v := range vips {
		w.addService(v)
	}
}

// idleSet holds the VIPs without backends.
const idleSet = "idle"

func (w *writer) idle() *nftables.Set {
	return &nftables.Set{
		Table:   w.table,
		ID:      w.newSetID(),
		Name:    idleSet,
		KeyType: w.addrType,
	}
}

func (w *writer) setIdle(v network.VIP, idle bool) {
	change := w.conn.SetDeleteElements
	if idle {
		change = w.conn.SetAddElements
	}
	w.keepErr(change(w.idle(), []nftables.SetElement{{Key: v.Addr.AsSlice()}}))
}

// chain returns a reference to a chain without creating it.
func (w *writer) chain(name string) *nftables.Chain {
	return &nftables.Chain{Table: w.table, Name: name}
}

func (w *writer) chainOf(v network.VIP) *nftables.Chain { return w.chain("vip-" + v.Addr.String()) }

// backendsOf returns the map from positions to a service's backends.
func (w *writer) backendsOf(v network.VIP) *nftables.Set {
	return &nftables.Set{
		Table:    w.table,
		ID:       w.newSetID(),
		Name:     "backends-" + v.Addr.String(),
		IsMap:    true,
		KeyType:  nftables.TypeInteger,
		DataType: w.addrType,
	}
}

// addService queues a service's chain, its backend map and the rule that leads to the chain.
func (w *writer) addService(v network.VIP) {
	w.conn.AddChain(w.chainOf(v))
	w.keepErr(w.conn.AddSet(w.backendsOf(v), nil))
	w.updateService(network.VIP{Addr: v.Addr}, v)
	if len(v.Backends) == 0 {
		w.setIdle(v, true)
	}

	w.addRule(w.chain("out"),
		w.loadDestination(),
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: v.Addr.AsSlice()},
		&expr.Verdict{Kind: expr.VerdictGoto, Chain: w.chainOf(v).Name})
}

// removeServices undoes addService for each service in gone.
func (w *writer) removeServices(gone map[netip.Addr]network.VIP) {
	if len(gone) == 0 {
		return
	}

	rules, err := w.conn.GetRules(w.table, w.chain("out"))
	w.keepErr(err)
	for _, r := range rules {
		for _, e := range r.Exprs {
			to, ok := e.(*expr.Cmp)
			if !ok {
				continue
			}

			a, _ := netip.AddrFromSlice(to.Data)
			if v, ok := gone[a]; ok {
				w.keepErr(w.conn.DelRule(&nftables.Rule{Table: w.table, Chain: w.chain("out"), Handle: r.Handle}))
				w.conn.FlushChain(w.chainOf(v))
				w.conn.DelChain(w.chainOf(v))
				w.conn.DelSet(w.backendsOf(v))
				if len(v.Backends) == 0 {
					w.setIdle(v, false)
				}
			}
		}
	}
}

// updateService queues the difference between two states of a service. It reports whether flows may be stale.
func (w *writer) updateService(old, next network.VIP) (stale bool) {
	a, b := backendTable(old), backendTable(next)
	var del, add []nftables.SetElement
	var removed, added []netip.Addr
	for i := range max(len(a), len(b)) {
		if i < len(a) && i < len(b) && a[i] == b[i] {
			continue
		}

		key := binaryutil.NativeEndian.PutUint32(uint32(i))
		if i < len(a) {
			del = append(del, nftables.SetElement{Key: key, Val: a[i].AsSlice()})
			removed = append(removed, a[i])
		}

		if i < len(b) {
			add = append(add, nftables.SetElement{Key: key, Val: b[i].AsSlice()})
			added = append(added, b[i])
		}
	}

	m := w.backendsOf(next)
	w.keepErr(ruleset.DeleteElements(w.conn, m, del))
	w.keepErr(ruleset.AddElements(w.conn, m, add))
	if old.Sticky != next.Sticky || len(a) != len(b) {
		if len(a) > 0 {
			w.conn.FlushChain(w.chainOf(next))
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

func (w *writer) addRule(chain *nftables.Chain, exprs ...expr.Any) {
	w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: exprs})
}

// loadDestination returns an expression that loads the packet's destination address into register 1.
func (f family) loadDestination() *expr.Payload {
	return &expr.Payload{
		DestRegister: reg1,
		Base:         expr.PayloadBaseNetworkHeader,
		Offset:       f.dstOffset,
		Len:          f.addrType.Bytes,
	}
}

// newSetID returns an ID that is unique in the transaction. The library's own counter is global and has no lock.
func (w *writer) newSetID() uint32 {
	w.nextID++
	return w.nextID
}

// addBalanceRules queues the rules that pick one of n backends. A packet in flight while n changes may draw an empty
// position, so a second rule falls back to position 0.
func (w *writer) addBalanceRules(v network.VIP, n int) {
	chain, m := w.chainOf(v), w.backendsOf(v)
	w.addUDPTrackingRule(chain)
	choice := []expr.Any{&expr.Numgen{Register: reg1, Modulus: uint32(n), Type: unix.NFT_NG_RANDOM}}
	if v.Sticky {
		choice = ruleset.HashSourceAddr(w.Family)
	}

	for _, number := range [][]expr.Any{choice, {&expr.Immediate{Register: reg1, Data: make([]byte, 4)}}} {
		w.addRule(chain, append(number,
			&expr.Lookup{
				SourceRegister: reg1,
				DestRegister:   reg1,
				IsDestRegSet:   true,
				SetName:        m.Name,
			},
			&expr.NAT{
				Type:       expr.NATTypeDestNAT,
				Family:     w.natFamily,
				RegAddrMin: reg1,
				RegAddrMax: reg1,
			})...)
	}

	w.addRule(chain, &expr.Verdict{Kind: expr.VerdictDrop})
}
