// Package virtual balances connections to services' virtual addresses over their tasks, inside the network namespace of
// the container that connects, in one nftables table there.
//
// It decides what the rules are. A new connection goes to one of the backends at random, whatever the protocol; one that
// is there stays with its backend, also after that is no backend any more; a datagram's next one moves. Where a service
// has no backend, a connection is refused at once instead of left to time out. It owns the tables named shoal_vip of a
// namespace and touches nothing else there; it keeps nothing in memory.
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

// tableName is the table of a container's namespace.
const tableName = "shoal_vip"

// Tables are what a namespace may have of ours, to look whether it is as it was.
func Tables() []ruleset.Table {
	var out []ruleset.Table
	for _, f := range families {
		out = append(out, ruleset.Table{Family: byte(f.nft), Name: tableName, Passing: []string{datagramsSet}})
	}
	return out
}

// family is what of the rules differs between address families.
type family struct {
	network.Family
	nft         nftables.TableFamily
	destination uint32 // its offset in the header (RFC 791, RFC 8200)
	addr        nftables.SetDatatype
	nat         uint32
	unreachable uint8 // the code of "port unreachable" (RFC 792, RFC 4443)
}

var families = []family{
	{network.IPv4, nftables.TableFamilyIPv4, 16, nftables.TypeIPAddr, unix.NFPROTO_IPV4, 3},
	{network.IPv6, nftables.TableFamilyIPv6, 24, nftables.TypeIP6Addr, unix.NFPROTO_IPV6, 4},
}

// of are those of the family.
func (f family) of(vips []network.VIP) []network.VIP {
	return slices.DeleteFunc(slices.Clone(vips), func(v network.VIP) bool { return network.FamilyOf(v.Addr) != f.Family })
}

// regFirst is NFT_REG_1, the first register of nftables expressions (uapi/linux/netfilter/nf_tables.h).
const regFirst = 1

// Apply makes the namespace's virtual addresses those of vips, in one transaction, and has the datagrams of gone backends
// move. Without any there is no table.
func Apply(ns *netns.Namespace, vips []network.VIP) error {
	for _, f := range families {
		if err := f.apply(ns, f.of(vips)); err != nil {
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

	if f.Family == network.IPv6 && len(vips) == 0 { // most have none, and a kernel may not know the family
		if tables, err := w.conn.ListTablesOfFamily(f.nft); err != nil || !slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == tableName }) {
			return nil
		}
	}

	// A table can only be deleted if it is there; the transaction as a whole replaces it.
	w.conn.AddTable(w.table)
	w.conn.DelTable(w.table)
	if len(vips) > 0 {
		w.conn.AddTable(w.table)
		w.rules(vips)
	}

	if err := w.flush(); err != nil {
		return err
	}

	return w.moveFlows(ns, vips, true)
}

// Change is [Apply] where the namespace has those of old: only what differs is written, in time that grows with that; see
// [Arrange]. What others have changed of it meanwhile is not repaired, but where the table is gone it is made.
func Change(ns *netns.Namespace, old, vips []network.VIP) error {
	for _, f := range families {
		was, now := f.of(old), f.of(vips)
		if len(was)+len(now) == 0 {
			continue
		}
		if err := f.change(ns, was, now); err != nil {
			return err
		}
	}

	return nil
}

func (f family) change(ns *netns.Namespace, old, vips []network.VIP) error {
	was := make(map[netip.Addr]network.VIP, len(old))
	for _, v := range old {
		was[v.Addr] = v
	}

	gone := maps.Clone(was)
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

	w.remove(gone)
	var moved []network.VIP // the services of which a flow may go to what is no backend
	for _, v := range vips {
		had, ok := was[v.Addr]
		switch {
		case !ok:
			w.service(v)
			moved = append(moved, v)
		case had.Equal(v):
			continue
		case w.update(had, v):
			moved = append(moved, v)
		}

		if idle := len(v.Backends) == 0; ok && idle != (len(had.Backends) == 0) {
			w.setIdle(v, idle)
		}
	}

	if err := w.flush(); err != nil {
		return f.apply(ns, vips)
	}

	return w.moveFlows(ns, moved, false)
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
	conn, err := nftables.New(nftables.WithNetNSFd(ns.FD()), nftables.WithSockOptions(ruleset.Roomy), nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	return &writer{family: f, conn: conn, table: &nftables.Table{Family: f.nft, Name: tableName}}, nil
}

// close ends the writer. It takes the kernel a grace period of 15 ms, twenty times the change itself, for which nobody waits.
func (w *writer) close() { go w.conn.CloseLasting() }

// flush executes what is queued.
func (w *writer) flush() error {
	if w.err != nil {
		return w.err
	}
	if err := w.conn.Flush(); err != nil {
		return fmt.Errorf("change nftables: %w", err)
	}
	return nil
}

func (w *writer) note(err error) {
	if w.err == nil {
		w.err = err
	}
}

// rules are for each service one that leads to its chain, without a set: a packet that is on its way while they are replaced
// goes through the old rules to their end, but the kernel may have taken the elements of old sets away by then. The last
// rule of a service's chain is for that, too: what was not balanced is dropped, and so sent again.
func (w *writer) rules(vips []network.VIP) {
	out, refuse := w.chain("out"), w.chain("refuse")
	out.Type, out.Hooknum, out.Priority = nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest
	refuse.Type, refuse.Hooknum, refuse.Priority = nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityFilter
	w.conn.AddChain(out)
	w.conn.AddChain(refuse)
	w.note(w.conn.AddSet(w.datagrams(), nil))
	w.note(w.conn.AddSet(w.idle(), nil))
	w.rule(refuse, w.sentTo(), &expr.Lookup{
		SourceRegister: regFirst,
		SetName:        idleSet,
		Invert:         true,
	}, &expr.Verdict{Kind: expr.VerdictAccept})
	w.rule(refuse,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: regFirst},
		&expr.Cmp{Op: expr.CmpOpEq, Register: regFirst, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	w.rule(refuse, &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: w.unreachable})
	for _, v := range vips {
		w.service(v)
	}
}

// idleSet has the virtual addresses of services without a backend.
const idleSet = "idle"

func (w *writer) idle() *nftables.Set {
	return &nftables.Set{
		Table:   w.table,
		ID:      w.id(),
		Name:    idleSet,
		KeyType: w.addr,
	}
}

func (w *writer) setIdle(v network.VIP, idle bool) {
	change := w.conn.SetDeleteElements
	if idle {
		change = w.conn.SetAddElements
	}
	w.note(change(w.idle(), []nftables.SetElement{{Key: v.Addr.AsSlice()}}))
}

// chain is named, not made.
func (w *writer) chain(name string) *nftables.Chain {
	return &nftables.Chain{Table: w.table, Name: name}
}

func (w *writer) chainOf(v network.VIP) *nftables.Chain { return w.chain("vip-" + v.Addr.String()) }

// backendsOf is the map of a service's backends, by number.
func (w *writer) backendsOf(v network.VIP) *nftables.Set {
	return &nftables.Set{
		Table:    w.table,
		ID:       w.id(),
		Name:     "backends-" + v.Addr.String(),
		IsMap:    true,
		KeyType:  nftables.TypeInteger,
		DataType: w.addr,
	}
}

// service adds a service.
func (w *writer) service(v network.VIP) {
	w.conn.AddChain(w.chainOf(v))
	w.note(w.conn.AddSet(w.backendsOf(v), nil))
	w.update(network.VIP{Addr: v.Addr}, v)
	if len(v.Backends) == 0 {
		w.setIdle(v, true)
	}

	w.rule(w.chain("out"),
		w.sentTo(),
		&expr.Cmp{Op: expr.CmpOpEq, Register: regFirst, Data: v.Addr.AsSlice()},
		&expr.Verdict{Kind: expr.VerdictGoto, Chain: w.chainOf(v).Name})
}

// remove takes services away.
func (w *writer) remove(gone map[netip.Addr]network.VIP) {
	if len(gone) == 0 {
		return
	}

	rules, err := w.conn.GetRules(w.table, w.chain("out"))
	w.note(err)
	for _, r := range rules {
		for _, e := range r.Exprs {
			to, ok := e.(*expr.Cmp)
			if !ok {
				continue
			}

			a, _ := netip.AddrFromSlice(to.Data)
			if v, ok := gone[a]; ok {
				w.note(w.conn.DelRule(&nftables.Rule{Table: w.table, Chain: w.chain("out"), Handle: r.Handle}))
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

// update writes what differs between two states of a service, and says whether there may be flows to what is no backend of it.
func (w *writer) update(old, now network.VIP) (moved bool) {
	a, b := numbered(old), numbered(now)
	var del, add []nftables.SetElement
	var gone, fresh []netip.Addr
	for i := range max(len(a), len(b)) {
		if i < len(a) && i < len(b) && a[i] == b[i] {
			continue
		}

		key := binaryutil.NativeEndian.PutUint32(uint32(i))
		if i < len(a) {
			del, gone = append(del, nftables.SetElement{Key: key, Val: a[i].AsSlice()}), append(gone, a[i])
		}

		if i < len(b) {
			add, fresh = append(add, nftables.SetElement{Key: key, Val: b[i].AsSlice()}), append(fresh, b[i])
		}
	}

	m := w.backendsOf(now)
	w.note(ruleset.DeleteElements(w.conn, m, del))
	w.note(ruleset.AddElements(w.conn, m, add))
	if old.Sticky != now.Sticky || len(a) != len(b) {
		if len(a) > 0 {
			w.conn.FlushChain(w.chainOf(now))
		}

		if len(b) > 0 {
			w.pick(now, len(b))
		}
	}

	return len(a) == 0 || !within(gone, fresh)
}

// within says whether all of some are among all.
func within(some, all []netip.Addr) bool {
	set := make(map[netip.Addr]struct{}, len(all))
	for _, a := range all {
		set[a] = struct{}{}
	}
	return !slices.ContainsFunc(some, func(a netip.Addr) bool { _, ok := set[a]; return !ok })
}

// numbered are a service's backends as the kernel picks from them.
func numbered(v network.VIP) []netip.Addr {
	if !v.Sticky || len(v.Backends) == 0 {
		return v.Backends
	}

	slots := network.Sticky(v.Backends)
	out := make([]netip.Addr, len(slots))
	for i, k := range slots {
		out[i] = v.Backends[k]
	}

	return out
}

func (w *writer) rule(chain *nftables.Chain, exprs ...expr.Any) {
	w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: exprs})
}

// sentTo reads where a packet is sent to.
func (f family) sentTo() *expr.Payload {
	return &expr.Payload{
		DestRegister: regFirst,
		Base:         expr.PayloadBaseNetworkHeader,
		Offset:       f.destination,
		Len:          f.addr.Bytes,
	}
}

// id is unique in the transaction; the library's own counter is shared by all connections without a lock.
func (w *writer) id() uint32 {
	w.nextID++
	return w.nextID
}

// pick queues the rules that pick one of so many backends. A packet that is on its way while the number changes may find none
// under its number; the first is always there.
func (w *writer) pick(v network.VIP, n int) {
	chain, m := w.chainOf(v), w.backendsOf(v)
	w.noteDatagrams(chain)
	choice := []expr.Any{&expr.Numgen{Register: regFirst, Modulus: uint32(n), Type: unix.NFT_NG_RANDOM}}
	if v.Sticky {
		choice = ruleset.BySource(w.Family)
	}

	for _, number := range [][]expr.Any{choice, {&expr.Immediate{Register: regFirst, Data: make([]byte, 4)}}} {
		w.rule(chain, append(number,
			&expr.Lookup{
				SourceRegister: regFirst,
				DestRegister:   regFirst,
				IsDestRegSet:   true,
				SetName:        m.Name,
			},
			&expr.NAT{
				Type:       expr.NATTypeDestNAT,
				Family:     w.nat,
				RegAddrMin: regFirst,
				RegAddrMax: regFirst,
			})...)
	}

	w.rule(chain, &expr.Verdict{Kind: expr.VerdictDrop})
}
