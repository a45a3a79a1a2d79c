package balance

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/ruleset"
)

// NFT_REG_1 and NFT_REG_2 (uapi/linux/netfilter/nf_tables.h).
const (
	reg1 = 1
	reg2 = 2
)

// dstPortOffset is the byte offset of the destination port in the headers of TCP, UDP and SCTP.
const dstPortOffset = 2

// concatKeySize is the register size, in bytes, to which each part of a concatenation is padded.
const concatKeySize = 4

// writeDiff writes the difference between old and want in one transaction, and reports whether there was any. The two
// states must have the same rules.
func (t *Table) writeDiff(old, want State) (changed bool, err error) {
	a, b := elementsOf(old), elementsOf(want)
	w := &writer{conn: t.conn}
	none := func(struct{}) []byte { return nil }
	for _, f := range want.families() {
		w.family, w.table = f, f.table()
		a := a.byFamily[f.Family]
		b := b.byFamily[f.Family]
		addr := func(k netip.Addr) []byte { return k.AsSlice() }
		changeSet(w, w.set("published", true), a.published, b.published, portBytes, targetBytes)
		bound := func(k boundKey) []byte { return append(k.ip.AsSlice(), portBytes(k.portKey)...) }
		changeSet(w, w.set("bound", true), a.bound, b.bound, bound, targetBytes)
		changeSet(w, w.set("direct", false), a.direct, b.direct, bound, none)
		changeSet(w, w.set("vnis", false), a.vnis, b.vnis, func(k vni) []byte { return vniBytes(uint32(k)) }, none)
		changeSet(w, w.set("senders", false), a.senders, b.senders, func(k Tunnel) []byte {
			return append(append(k.From.AsSlice(), vniBytes(k.VNI)...), 0) // padded to a whole register
		}, none)
		if old.mesh(f.Family) == nil { // the remaining sets exist only with a mesh
			continue
		}

		changeSet(w, w.set("zones", true), a.zones, b.zones, func(k hwAddr) []byte { return k[:] }, native16)
		changeSet(w, w.set("marks", true), a.marks, b.marks, native16, native32)
		changeSet(w, w.set("nodes", false), a.nodes, b.nodes, addr, none)
		changeSet(w, w.set("closed", false), a.closed, b.closed, portBytes, none)
		changeSet(w, w.set("masked", false), a.masked, b.masked, addr, none)
		w.changePorts(a, b)
	}

	if old.Mesh != nil {
		w.table = &nftables.Table{Family: nftables.TableFamilyNetdev, Name: tableName}
		changeSet(w, w.set("peers", true), a.peers, b.peers, native32, func(v hwAddr) []byte { return v[:] })
	}

	if w.err == nil && !w.changed {
		return false, nil
	}

	return true, t.flush(w)
}

// flush commits the queued messages, or discards them if queuing failed.
func (t *Table) flush(w *writer) error {
	if w.err != nil {
		t.resetConn()
		return w.err
	}

	if err := t.conn.Flush(); err != nil {
		t.resetConn()
		return fmt.Errorf("change nftables: %w", err)
	}

	return nil
}

// resetConn replaces the connection, the only way to clear the library's queue and its stored error.
func (t *Table) resetConn() {
	if c, err := ruleset.Connect(t.cfg.NetNS); err == nil {
		_ = t.conn.CloseLasting()
		t.conn = c
	}
}

// writer queues the messages of a transaction and keeps the first error.
type writer struct {
	family
	conn   *nftables.Conn
	table  *nftables.Table
	nextID uint32
	err    error

	changed bool // whether anything is queued
}

// set returns a reference to an existing set or map.
func (w *writer) set(name string, isMap bool) *nftables.Set {
	return &nftables.Set{Table: w.table, Name: name, IsMap: isMap}
}

func (w *writer) keepErr(err error) {
	if w.err == nil {
		w.err = err
	}
}

// changeSet queues the changes to a set, or to a map of plain values.
func changeSet[K, V comparable](w *writer, s *nftables.Set, old, want map[K]V, key func(K) []byte, val func(V) []byte) {
	changeElements(w, s, old, want, func(k K, v V) nftables.SetElement {
		return nftables.SetElement{Key: key(k), Val: val(v)}
	})
}

// changeElements queues removals, then additions.
func changeElements[K, V comparable](
	w *writer,
	s *nftables.Set,
	old, want map[K]V,
	encode func(K, V) nftables.SetElement,
) {
	var del, add []nftables.SetElement
	for k, v := range old {
		if n, ok := want[k]; !ok || n != v {
			del = append(del, encode(k, v))
		}
	}

	for k, v := range want {
		if o, ok := old[k]; !ok || o != v {
			add = append(add, encode(k, v))
		}
	}

	w.changed = w.changed || len(del)+len(add) > 0
	if len(del) > 0 {
		w.keepErr(ruleset.DeleteElements(w.conn, s, del))
	}

	if len(add) > 0 {
		w.keepErr(ruleset.AddElements(w.conn, s, add))
	}
}

// changePorts queues the changes to the map of published ports and to their chains.
func (w *writer) changePorts(old, want familyElements) {
	for name, c := range want.chains {
		chain := &nftables.Chain{Table: w.table, Name: name}
		switch prev := old.chains[name]; {
		case prev == nil:
			w.conn.AddChain(chain)
		case prev.sameRules(c):
			continue
		default:
			w.conn.FlushChain(chain)
		}

		w.changed = true
		w.addAddrFilter(chain, c)
		w.addBalanceRules(chain, c)
	}

	changeElements(w, w.set("ports", true), old.ports, want.ports, func(p portKey, chain string) nftables.SetElement {
		return nftables.SetElement{Key: portBytes(p), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}
	})

	for name := range old.chains {
		if want.chains[name] == nil {
			chain := &nftables.Chain{Table: w.table, Name: name}
			w.conn.FlushChain(chain)
			w.conn.DelChain(chain)
		}
	}
}

// addAddrFilter queues a rule that skips other destinations, if the ports are restricted to specific addresses.
func (w *writer) addAddrFilter(chain *nftables.Chain, c *portChain) {
	addrs, restricted := c.listenAddrs(w.Family)
	if !restricted {
		return
	}

	leave := &expr.Verdict{Kind: expr.VerdictReturn}
	if len(addrs) == 0 {
		w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: []expr.Any{leave}})
		return
	}

	w.nextID++
	set := &nftables.Set{
		Table:     w.table,
		ID:        w.nextID,
		Name:      "__set%d",
		Anonymous: true,
		Constant:  true,
		Interval:  true,
		KeyType:   w.addrType,
	}
	var elements []nftables.SetElement
	for _, s := range addrs {
		first, last, err := nftables.NetFirstAndLastIP(s)
		if err != nil {
			w.keepErr(err)
			return
		}

		elements = append(elements, nftables.SetElement{Key: first})
		if end, ok := netip.AddrFromSlice(last); ok && end.Next().IsValid() {
			elements = append(elements, nftables.SetElement{Key: end.Next().AsSlice(), IntervalEnd: true})
		}
	}

	w.keepErr(w.conn.AddSet(set, elements))
	w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: []expr.Any{
		&expr.Payload{
			DestRegister: reg1,
			Base:         expr.PayloadBaseNetworkHeader,
			Offset:       w.dstOffset,
			Len:          w.addrType.Bytes,
		},
		&expr.Lookup{
			SourceRegister: reg1,
			SetName:        set.Name,
			SetID:          set.ID,
			Invert:         true,
		},
		leave,
	}})
}

// addBalanceRules queues the rules that pick a backend. It is the netlink equivalent of renderPortChain.
func (w *writer) addBalanceRules(chain *nftables.Chain, c *portChain) {
	matchProtocol := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: []byte{protocols[c.Protocol]}},
	}
	translate := []expr.Any{&expr.NAT{
		Type:        expr.NATTypeDestNAT,
		Family:      w.natFamily,
		RegAddrMin:  reg1,
		RegAddrMax:  reg1,
		RegProtoMin: reg2,
		RegProtoMax: reg2,
		Specified:   true,
	}}

	balance := slices.Concat(matchProtocol, w.loadTask(c), w.loadTargetPort(c), translate)
	drop := []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: balance})
	w.conn.AddRule(&nftables.Rule{Table: w.table, Chain: chain, Exprs: drop})
}

// loadTask returns expressions that pick a task and put its address into reg1.
func (w *writer) loadTask(c *portChain) []expr.Any {
	var slots []nftables.SetElement
	for i, addr := range c.slots() {
		slots = append(slots, nftables.SetElement{Key: native32(uint32(i)), Val: addr.AsSlice()})
	}

	choice := []expr.Any{&expr.Numgen{Register: reg1, Modulus: uint32(len(slots)), Type: unix.NFT_NG_RANDOM}}
	if c.isSticky() {
		choice = ruleset.HashSourceAddr(w.Family)
	}

	return append(choice, w.addLookup(reg1, nftables.TypeInteger, w.addrType, slots))
}

// loadTargetPort returns expressions that put the port in the task into reg2.
func (w *writer) loadTargetPort(c *portChain) []expr.Any {
	encode := binaryutil.BigEndian.PutUint16
	if len(c.ports) == 1 {
		return []expr.Any{&expr.Immediate{Register: reg2, Data: encode(c.ports[0].target)}}
	}

	targets := make([]nftables.SetElement, len(c.ports))
	for i, p := range c.ports {
		targets[i] = nftables.SetElement{Key: encode(p.published), Val: encode(p.target)}
	}

	return []expr.Any{
		&expr.Payload{
			DestRegister: reg2,
			Base:         expr.PayloadBaseTransportHeader,
			Offset:       dstPortOffset,
			Len:          nftables.TypeInetService.Bytes,
		},
		w.addLookup(reg2, nftables.TypeInetService, nftables.TypeInetService, targets),
	}
}

// addLookup queues an anonymous map, and returns an expression that replaces the key in a register with its value.
func (w *writer) addLookup(register uint32, key, value nftables.SetDatatype, elements []nftables.SetElement) expr.Any {
	w.nextID++ // unique in the transaction; the library's own counter is shared by all connections without a lock
	m := &nftables.Set{
		Table:     w.table,
		ID:        w.nextID,
		Name:      "__map%d",
		Anonymous: true,
		Constant:  true,
		IsMap:     true,
		KeyType:   key,
		DataType:  value,
	}
	w.keepErr(ruleset.AddMap(w.conn, m, elements))

	return &expr.Lookup{
		SourceRegister: register,
		DestRegister:   register,
		IsDestRegSet:   true,
		SetName:        m.Name,
		SetID:          m.ID,
	}
}

// portBytes encodes a published port as a set key.
func portBytes(p portKey) []byte {
	return append([]byte{protocols[p.protocol], 0, 0, 0}, concatPort(p.port)...)
}

// targetBytes encodes a DNAT target as a map value.
func targetBytes(a netip.AddrPort) []byte { return append(a.Addr().AsSlice(), concatPort(a.Port())...) }

// concatPort encodes a port as part of a concatenation.
func concatPort(port uint16) []byte {
	b := make([]byte, concatKeySize)
	binary.BigEndian.PutUint16(b, port)
	return b
}

// vniBytes encodes a VNI as the three bytes of the VXLAN header.
func vniBytes(v uint32) []byte { return binary.BigEndian.AppendUint32(nil, v)[1:] }

func native16(v uint16) []byte { return binaryutil.NativeEndian.PutUint16(v) }
func native32(v uint32) []byte { return binaryutil.NativeEndian.PutUint32(v) }
