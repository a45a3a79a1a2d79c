package ruleset

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/rule"
)

// Batch collects the changes of one transaction, in order: a chain or set must be added before the rule that names it.
// The zero Batch is empty.
type Batch struct {
	messages []byte
	changes  []Change // one for each message, whose sequence numbers count from 1
	sets     uint32   // how many were added
}

// Change describes one message of a [Batch], for errors.
type Change struct {
	Verb   string // such as [AddChain]
	Family byte
	Table  string
	Object string // the chain or set, if any
}

// AddChain is the verb of the change that adds a chain.
const AddChain = "add chain"

const addRule = "add rule"

var familyNames = map[byte]string{
	unix.NFPROTO_IPV4:   "ip",
	unix.NFPROTO_IPV6:   "ip6",
	unix.NFPROTO_BRIDGE: "bridge",
	unix.NFPROTO_NETDEV: "netdev",
}

// String returns the change as nft's command for it begins.
func (c Change) String() string {
	s := fmt.Sprintf("%s %s %s", c.Verb, familyNames[c.Family], c.Table)
	if c.Object != "" {
		s += " " + c.Object
	}
	return s
}

// IsEmpty reports whether the batch changes nothing.
func (b *Batch) IsEmpty() bool { return len(b.changes) == 0 }

// In returns a writer that adds changes of one table to the batch.
func (b *Batch) In(t Table) Writer { return Writer{b, t.Family, t.Name} }

// Writer adds changes of one table to a [Batch].
type Writer struct {
	batch  *Batch
	family byte
	table  string
}

// DeleteTable deletes the table, if it exists.
func (w Writer) DeleteTable() {
	w.AddTable() // deleting a missing table would fail
	w.queue(unix.NFT_MSG_DELTABLE, 0, "delete table", "")
}

// AddTable adds the table, unless it exists.
func (w Writer) AddTable() { w.queue(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE, "add table", "") }

// FlushTable deletes the rules of all chains in the table.
func (w Writer) FlushTable() { w.queue(unix.NFT_MSG_DELRULE, 0, "flush table", "") }

// Hook says where the kernel hands packets to a base chain. What its rules do not decide, the chain accepts.
type Hook struct {
	// Type is "filter", or "nat" for a chain that sees only a connection's first packet and may translate it.
	Type string
	// Point is one of the constants below, or NF_NETDEV_EGRESS.
	Point uint32
	// Priority orders the chains at one point, lowest first.
	Priority int32
	// Device is the interface of a chain in the netdev family.
	Device string
}

// The points of a [Hook] in a packet's way.
const (
	Prerouting  = unix.NF_INET_PRE_ROUTING
	Input       = unix.NF_INET_LOCAL_IN
	Forward     = unix.NF_INET_FORWARD
	Output      = unix.NF_INET_LOCAL_OUT
	Postrouting = unix.NF_INET_POST_ROUTING
)

// The customary priorities of a [Hook], as in nft(8). Connection tracking comes between Raw and Mangle.
const (
	Raw       = -300
	Mangle    = -150
	DestNAT   = -100
	Filtering = 0
	SourceNAT = 100
)

// Filter returns the hook of a chain that sees every packet.
func Filter(point uint32, priority int32) Hook { return Hook{"filter", point, priority, ""} }

// NAT returns the hook of a chain that translates connections.
func NAT(point uint32, priority int32) Hook { return Hook{"nat", point, priority, ""} }

// AddBaseChain adds a chain that gets its packets from the kernel.
func (w Writer) AddBaseChain(name string, h Hook, rules []rule.Rule) {
	hook := [][]byte{number(unix.NFTA_HOOK_HOOKNUM, h.Point), number(unix.NFTA_HOOK_PRIORITY, uint32(h.Priority))}
	if h.Device != "" {
		hook = append(hook, text(unix.NFTA_HOOK_DEV, h.Device))
	}

	w.queue(unix.NFT_MSG_NEWCHAIN, unix.NLM_F_CREATE, AddChain, name,
		text(unix.NFTA_CHAIN_NAME, name), nested(unix.NFTA_CHAIN_HOOK, hook...), text(unix.NFTA_CHAIN_TYPE, h.Type))
	w.AddRules(name, rules)
}

// AddChain adds a chain that gets its packets from other chains.
func (w Writer) AddChain(name string, rules []rule.Rule) {
	w.queue(unix.NFT_MSG_NEWCHAIN, unix.NLM_F_CREATE, AddChain, name, text(unix.NFTA_CHAIN_NAME, name))
	w.AddRules(name, rules)
}

// AddRules appends rules to a chain.
func (w Writer) AddRules(chain string, rules []rule.Rule) {
	for _, r := range rules {
		w.queue(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND, addRule, chain,
			text(unix.NFTA_RULE_CHAIN, chain), nested(unix.NFTA_RULE_EXPRESSIONS, rule.All(r...)))
	}
}

// FlushChain deletes the rules of a chain.
func (w Writer) FlushChain(name string) {
	w.queue(unix.NFT_MSG_DELRULE, 0, "flush chain", name, text(unix.NFTA_RULE_CHAIN, name))
}

// DeleteChain deletes a chain to which nothing leads, with its rules.
func (w Writer) DeleteChain(name string) {
	w.FlushChain(name)
	w.queue(unix.NFT_MSG_DELCHAIN, 0, "delete chain", name, text(unix.NFTA_CHAIN_NAME, name))
}

// AddSet adds an empty set or map.
func (w Writer) AddSet(s rule.Set) { w.declareSet(s, 0, s.Dynamic) }

// Literal adds a constant set or map without a name, and returns it. Exactly one rule of the batch must use it, and it
// goes with that rule.
func (w Writer) Literal(s rule.Set, elements []rule.Element) rule.Set {
	s.Name = "__set%d" // the kernel fills in a free number
	if s.IsMap() {
		s.Name = "__map%d"
	}

	s.ID = w.declareSet(s, unix.NFT_SET_ANONYMOUS|unix.NFT_SET_CONSTANT, uint32(len(elements)))
	w.AddElements(s, elements)
	return s
}

// List returns a [Writer.Literal] of the given values.
func (w Writer) List(t rule.Type, values ...[]byte) rule.Set {
	elements := make([]rule.Element, len(values))
	for i, v := range values {
		elements[i].Key = v
	}
	return w.Literal(rule.Set{Key: t}, elements)
}

// Subnets returns a [Writer.Literal] of the given subnets, which are all of family f.
func (w Writer) Subnets(f rule.Family, subnets ...netip.Prefix) rule.Set {
	all := map[netip.Prefix][]byte{}
	for _, p := range subnets {
		all[p] = nil
	}
	return w.Literal(rule.Set{Key: f.Addr, Ranges: true}, rule.Ranges(all))
}

// declareSet adds a set with room for size elements, or for any number if that is 0, and returns its ID.
func (w Writer) declareSet(s rule.Set, flags, size uint32) uint32 {
	w.batch.sets++
	attrs := [][]byte{
		text(unix.NFTA_SET_NAME, s.Name),
		number(unix.NFTA_SET_ID, w.batch.sets),
		number(unix.NFTA_SET_KEY_TYPE, s.Key.ID),
		number(unix.NFTA_SET_KEY_LEN, s.Key.Size),
	}

	if s.IsMap() {
		flags |= unix.NFT_SET_MAP
		attrs = append(attrs, number(unix.NFTA_SET_DATA_TYPE, s.Value.ID), number(unix.NFTA_SET_DATA_LEN, s.Value.Size))
	}

	if s.Timeout != 0 {
		flags |= unix.NFT_SET_TIMEOUT
		attrs = append(attrs, number64(unix.NFTA_SET_TIMEOUT, uint64(s.Timeout.Milliseconds())))
	}

	if s.Ranges {
		flags |= unix.NFT_SET_INTERVAL
	}

	if s.Dynamic != 0 {
		flags |= unix.NFT_SET_EVAL
	}

	if size != 0 {
		attrs = append(attrs, nested(unix.NFTA_SET_DESC, number(unix.NFTA_SET_DESC_SIZE, size)))
	}

	attrs = append(attrs, number(unix.NFTA_SET_FLAGS, flags), attribute(unix.NFTA_SET_USERDATA, s.Notes()))
	w.queue(unix.NFT_MSG_NEWSET, unix.NLM_F_CREATE, "add set", s.Name, attrs...)
	return w.batch.sets
}

// DeleteSet deletes a set or map that no rule uses.
func (w Writer) DeleteSet(s rule.Set) {
	w.queue(unix.NFT_MSG_DELSET, 0, "delete set", s.Name, text(unix.NFTA_SET_NAME, s.Name))
}

// FlushSet deletes all elements of a set or map.
func (w Writer) FlushSet(s rule.Set) {
	w.queue(unix.NFT_MSG_DELSETELEM, 0, "flush set", s.Name, text(unix.NFTA_SET_ELEM_LIST_SET, s.Name))
}

// AddElements adds any number of elements to a set or map.
func (w Writer) AddElements(s rule.Set, elements []rule.Element) {
	w.queueElements(unix.NFT_MSG_NEWSETELEM, unix.NLM_F_CREATE, "add element", s, elements)
}

// DeleteElements deletes any number of elements, which must exist, from a set or map.
func (w Writer) DeleteElements(s rule.Set, elements []rule.Element) {
	w.queueElements(unix.NFT_MSG_DELSETELEM, 0, "delete element", s, elements)
}

// DiscardElements deletes elements from a set with a timeout, in which they may have expired.
func (w Writer) DiscardElements(s rule.Set, elements []rule.Element) {
	keys := make([]rule.Element, len(elements))
	for i, e := range elements {
		keys[i].Key = e.Key
	}

	w.AddElements(s, keys) // this leaves an existing element in place
	w.DeleteElements(s, keys)
}

// maxListSize is the size in bytes at which a list of elements is continued in the next message. An attribute holds
// less than 64 KiB, and an element less than 1 KiB.
const maxListSize = 60 << 10

func (w Writer) queueElements(kind, flags uint16, verb string, s rule.Set, elements []rule.Element) {
	var list []byte
	for i, e := range elements {
		list = append(list, encodeElement(e)...)
		if len(list) < maxListSize && i < len(elements)-1 {
			continue
		}

		w.queue(kind, flags, verb, s.Name,
			text(unix.NFTA_SET_ELEM_LIST_SET, s.Name),
			number(unix.NFTA_SET_ELEM_LIST_SET_ID, s.ID),
			nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, list))
		list = list[:0]
	}
}

func encodeElement(e rule.Element) []byte {
	attrs := [][]byte{nested(unix.NFTA_SET_ELEM_KEY, attribute(unix.NFTA_DATA_VALUE, e.Key))}
	switch {
	case e.End:
		attrs = append(attrs, number(unix.NFTA_SET_ELEM_FLAGS, unix.NFT_SET_ELEM_INTERVAL_END))
	case e.Value != nil:
		attrs = append(attrs, nested(unix.NFTA_SET_ELEM_DATA, attribute(unix.NFTA_DATA_VALUE, e.Value)))
	case e.Goto != "":
		code := int32(unix.NFT_GOTO)
		if e.Returns {
			code = unix.NFT_JUMP
		}

		attrs = append(attrs, nested(unix.NFTA_SET_ELEM_DATA, nested(unix.NFTA_DATA_VERDICT,
			number(unix.NFTA_VERDICT_CODE, uint32(code)), text(unix.NFTA_VERDICT_CHAIN, e.Goto))))
	}

	if e.Packets != 0 {
		attrs = append(attrs, nested(unix.NFTA_SET_ELEM_EXPR, text(unix.NFTA_EXPR_NAME, "counter"),
			nested(unix.NFTA_EXPR_DATA,
				number64(unix.NFTA_COUNTER_PACKETS, e.Packets), number64(unix.NFTA_COUNTER_BYTES, e.Bytes))))
	}

	if e.Timeout != 0 {
		attrs = append(attrs, number64(unix.NFTA_SET_ELEM_TIMEOUT, uint64(e.Timeout.Milliseconds())))
	}

	if e.Expires != 0 {
		attrs = append(attrs, number64(unix.NFTA_SET_ELEM_EXPIRATION, uint64(e.Expires.Milliseconds())))
	}

	return nested(unix.NFTA_LIST_ELEM, attrs...)
}

// queue adds a message about the table or an object in it. It asks for no acknowledgement, since thousands of those
// would overflow the socket.
func (w Writer) queue(kind, flags uint16, verb, object string, attrs ...[]byte) {
	b := w.batch
	b.changes = append(b.changes, Change{verb, w.family, w.table, object})

	header := []byte{w.family, unix.NFNETLINK_V0, 0, 0}
	b.messages = appendMessage(b.messages, unix.NFNL_SUBSYS_NFTABLES<<8|kind, flags, uint32(len(b.changes)),
		append([][]byte{header, text(attrTable, w.table)}, attrs...)...)
}

// batchMark returns the message that begins or ends a transaction.
func batchMark(kind uint16) []byte {
	return appendMessage(nil, kind, 0, 0, []byte{unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES})
}

// appendMessage appends a request as netlink(7) describes it.
func appendMessage(b []byte, kind, flags uint16, sequence uint32, body ...[]byte) []byte {
	size := unix.SizeofNlMsghdr
	for _, part := range body {
		size += len(part)
	}

	if cap(b)-len(b) < size { // append grows by a quarter, and would copy a large batch five times over
		b = slices.Grow(b, len(b)+size)
	}

	b = binary.NativeEndian.AppendUint32(b, uint32(size))
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = binary.NativeEndian.AppendUint16(b, unix.NLM_F_REQUEST|flags)
	b = binary.NativeEndian.AppendUint32(b, sequence)
	b = binary.NativeEndian.AppendUint32(b, 0) // the sender, which the kernel knows
	for _, part := range body {
		b = append(b, part...)
	}

	return b
}

// attribute encodes a netlink attribute: length, kind, data and padding.
func attribute(kind uint16, data ...[]byte) []byte {
	size := unix.SizeofNlAttr
	for _, d := range data {
		size += len(d)
	}

	b := make([]byte, 0, (size+unix.NLA_ALIGNTO-1)&^(unix.NLA_ALIGNTO-1))
	b = binary.NativeEndian.AppendUint16(b, uint16(size))
	b = binary.NativeEndian.AppendUint16(b, kind)
	for _, d := range data {
		b = append(b, d...)
	}
	return b[:cap(b)]
}

func nested(kind uint16, attrs ...[]byte) []byte { return attribute(unix.NLA_F_NESTED|kind, attrs...) }
func text(kind uint16, s string) []byte          { return attribute(kind, []byte(s), []byte{0}) }
func number(kind uint16, n uint32) []byte {
	return attribute(kind, binary.BigEndian.AppendUint32(nil, n))
}
func number64(kind uint16, n uint64) []byte {
	return attribute(kind, binary.BigEndian.AppendUint64(nil, n))
}
