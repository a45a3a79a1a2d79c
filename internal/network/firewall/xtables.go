package firewall

import (
	"encoding/binary"
	"slices"
	"strings"
	"syscall"

	"github.com/mdlayher/netlink"
)

// From the kernel's nf_tables.h and nf_tables_compat.h.
const (
	getRules = 10<<8 | 7 // NFNL_SUBSYS_NFTABLES, NFT_MSG_GETRULE

	attrRuleHandle, attrRuleExpressions    = 3, 4
	attrExpressionKind, attrExpressionData = 1, 2
	attrName, attrRevision, attrInfo       = 1, 2, 3
)

// extension is a match or a target of iptables. nft lists at most its name, so it is read from the kernel.
type extension struct {
	isTarget bool
	name     string
	revision uint32
	info     []byte // a C struct, in the host's byte order
}

// readExtensions completes the rules that iptables has written, from the calling thread's namespace.
func (r *Ruleset) readExtensions() error {
	incomplete := map[tableKey]map[uint64]*rule{}
	for _, c := range r.chains {
		for _, ru := range c.rules {
			if !slices.ContainsFunc(ru.exprs, isExtension) {
				continue
			}

			if incomplete[c.tableKey] == nil {
				incomplete[c.tableKey] = map[uint64]*rule{}
			}
			incomplete[c.tableKey][ru.handle] = ru
		}
	}

	for table, rules := range incomplete {
		messages, err := listRules(table)
		if err != nil {
			return err
		}

		for _, m := range messages {
			handle, extensions, err := parseRuleMessage(m.Data)
			if err != nil {
				return err
			}
			if ru := rules[handle]; ru != nil {
				ru.setExtensions(extensions)
			}
		}
	}

	return nil
}

func isExtension(expr map[string]any) bool {
	_, ok := expr["xt"]
	return ok
}

func listRules(table tableKey) ([]netlink.Message, error) {
	header := make([]byte, headerSize)
	for number, name := range ipFamilies {
		if name == table.family {
			header[0] = number
		}
	}

	filter, err := netlink.MarshalAttributes([]netlink.Attribute{{Type: attrTable, Data: []byte(table.table + "\x00")}})
	if err != nil {
		return nil, err
	}

	return dumpObjects(getRules, append(header, filter...))
}

func parseRuleMessage(message []byte) (handle uint64, extensions []extension, err error) {
	if len(message) < headerSize {
		return 0, nil, syscall.EBADMSG
	}

	attrs, err := netlink.NewAttributeDecoder(message[headerSize:])
	if err != nil {
		return 0, nil, err
	}

	addExpression := func(expr *netlink.AttributeDecoder) error {
		for kind := ""; expr.Next(); {
			switch {
			case expr.Type() == attrExpressionKind:
				kind = expr.String()
			case expr.Type() == attrExpressionData && (kind == "match" || kind == "target"):
				x := extension{isTarget: kind == "target"}
				expr.Nested(x.decode)
				extensions = append(extensions, x)
			}
		}
		return nil
	}

	attrs.ByteOrder = binary.BigEndian
	for attrs.Next() {
		switch attrs.Type() {
		case attrRuleHandle:
			handle = attrs.Uint64()
		case attrRuleExpressions:
			attrs.Nested(func(list *netlink.AttributeDecoder) error {
				for list.Next() {
					list.Nested(addExpression)
				}
				return nil
			})
		}
	}

	return handle, extensions, attrs.Err()
}

func (x *extension) decode(attrs *netlink.AttributeDecoder) error {
	for attrs.Next() {
		switch attrs.Type() {
		case attrName:
			x.name = attrs.String()
		case attrRevision:
			x.revision = attrs.Uint32()
		case attrInfo:
			x.info = attrs.Bytes()
		}
	}
	return nil
}

// setExtensions replaces the placeholders that nft has listed.
func (ru *rule) setExtensions(extensions []extension) {
	ru.exprs = slices.DeleteFunc(ru.exprs, isExtension)
	for _, x := range extensions {
		switch {
		case x.name == "comment": // as our own rules have it after iptables-save and iptables-restore
			comment, _, _ := strings.Cut(string(x.info), "\x00")
			ru.isOwn = ru.isOwn || comment == ruleComment
		case !x.isTarget:
			ru.matches = append(ru.matches, x)
		case x.name == "REJECT":
			ru.exprs = append(ru.exprs, map[string]any{"reject": nil})
		case x.name == "LOG", x.name == "NFLOG":
			ru.exprs = append(ru.exprs, map[string]any{"log": nil})
		default:
			ru.exprs = append(ru.exprs, map[string]any{"xt": nil})
		}
	}
}

func (x *extension) uint16At(offset int) uint16 { return binary.NativeEndian.Uint16(x.info[offset:]) }

// matchExtension evaluates a match of iptables.
func (t *tracer) matchExtension(x *extension) tristate {
	const conntrackSize, multiportSize, tcpSize, udpSize = 162, 48, 12, 9
	switch size := len(x.info); {
	case x.name == "conntrack" && x.revision == 3 && size >= conntrackSize:
		return t.matchConntrack(x)
	case x.name == "multiport" && x.revision == 1 && size >= multiportSize:
		return t.matchMultiport(x)
	case x.name == "tcp" && size >= tcpSize:
		return min(t.matchTransport(x, x.info[tcpSize-1]), matchTCPFlags(x))
	case x.name == "udp" && size >= udpSize:
		return t.matchTransport(x, x.info[udpSize-1])
	case x.name == "rt": // no sample has a routing header
		return no
	}

	return maybe
}

// matchConntrack evaluates a struct xt_conntrack_mtinfo3, which "-m state" writes too.
func (t *tracer) matchConntrack(x *extension) tristate {
	const (
		lowPortAt, testsAt, invertedAt, statesAt, highPortAt = 140, 146, 148, 150, 156
		testState, testPort, testDirection, alias            = 1 << 0, 1 << 9, 1 << 12, 1 << 13
		stateEstablished, stateNew, stateDNAT                = 1 << 1, 1 << 3, 1 << 7
	)

	got := yes
	tests, inverted, states := x.uint16At(testsAt), x.uint16At(invertedAt), x.uint16At(statesAt)
	if tests&^(testState|testPort|testDirection|alias) != 0 {
		got = maybe
	}

	if tests&testState != 0 {
		state := uint16(stateNew)
		if t.packet.isReply {
			state = stateEstablished
		}

		inState := tristateOf(states&state != 0 || states&stateDNAT != 0 && t.packet.dnat)
		got = min(got, inState.negateIf(inverted&testState != 0))
	}
	if tests&testPort != 0 {
		inRange := t.matchRange(t.packet.originalPort, x.uint16At(lowPortAt), x.uint16At(highPortAt))
		got = min(got, inRange.negateIf(inverted&testPort != 0))
	}
	if tests&testDirection != 0 && t.packet.isReply != (inverted&testDirection != 0) {
		return no
	}

	return got
}

// matchMultiport evaluates a struct xt_multiport_v1.
func (t *tracer) matchMultiport(x *extension) tristate {
	const (
		sideAt, countAt, portsAt, beginsRangeAt, invertedAt = 0, 1, 2, 32, 47
		sourceOnly, maxPorts                                = 0, 15
	)

	got := no
	for i := 0; i < min(int(x.info[countAt]), maxPorts) && x.info[sideAt] != sourceOnly; i++ {
		low := x.uint16At(portsAt + 2*i)
		if x.info[beginsRangeAt+i] != 0 {
			i++
		}

		got = max(got, t.matchRange(t.packet.port, low, x.uint16At(portsAt+2*i)))
	}

	return got.negateIf(x.info[invertedAt] != 0)
}

// matchTransport evaluates the ports of a struct xt_tcp or xt_udp, which iptables before 1.8.8 writes for --dport.
func (t *tracer) matchTransport(x *extension, inverted byte) tristate {
	const sourcesAt, destinationsAt, testDestination = 0, 4, 1 << 1
	isAny := func(at int) bool { return x.uint16At(at) == 0 && x.uint16At(at+2) == 0xffff }

	got := yes
	if !isAny(sourcesAt) {
		got = maybe
	}
	if isAny(destinationsAt) {
		return got
	}

	inRange := t.matchRange(t.packet.port, x.uint16At(destinationsAt), x.uint16At(destinationsAt+2))
	return min(got, inRange.negateIf(inverted&testDestination != 0))
}

// matchTCPFlags evaluates the rest of a struct xt_tcp, for a SYN.
func matchTCPFlags(x *extension) tristate {
	const syn, testFlags = 1 << 1, 1 << 2
	option, mask, wanted, inverted := x.info[8], x.info[9], x.info[10], x.info[11]
	if option != 0 {
		return maybe
	}

	return tristateOf(mask&syn == wanted).negateIf(inverted&testFlags != 0)
}
