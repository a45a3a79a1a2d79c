package balance

import (
	"encoding/binary"
	"net/netip"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
)

// The options of TCP Fast Open (RFC 7413), with which a server accepts a connection at its first segment.
const (
	optionFastOpen             = 34
	optionExperimentalFastOpen = 254
)

// Sizes of headers, in words of four bytes (RFC 791 and RFC 9293).
const (
	minIPv4Words = 5
	minTCPWords  = 5
	maxTCPWords  = 15
)

var (
	ipv4Length = rule.Network(2, 2)
	// tcpDataOffset has the size of the TCP header in its upper four bits.
	tcpDataOffset = rule.Transport(12, 1)
)

// answerHealthChecks returns chains whose names start with prefix, and the rules that send them the packets of
// checkers that an allowlist has not accepted.
//
// A load balancer may also forward clients from the addresses of its health checks. So only the first segment of a
// handshake passes. The server's kernel answers it, which is all that a TCP health check needs, but the server's
// program never gets the connection.
func (w writer) answerHealthChecks(prefix string, checkers []netip.Prefix) (chains []namedChain, rules []rule.Rule) {
	if w.IP != network.IPv4 || len(checkers) == 0 {
		return nil, nil
	}

	handshake := namedChain{prefix + "-handshake", []rule.Rule{
		{rule.HasTCPOption(optionFastOpen), rule.Drop},
		{rule.HasTCPOption(optionExperimentalFastOpen), rule.Drop},
		{rule.FirstSYN, rule.Accept},
		{rule.RST, rule.Accept}, // frees the server's half-open connection
		{rule.FIN, rule.Reset},  // frees the load balancer's side
		{rule.Drop},
	}}

	// A segment with data is a client's. It returns from this chain, and is counted and dropped.
	withoutData := namedChain{name: prefix + "-no-data"}
	for words := byte(minTCPWords); words <= maxTCPWords; words++ {
		headers := binary.BigEndian.AppendUint16(nil, 4*uint16(minIPv4Words+words))
		withoutData.rules = append(withoutData.rules,
			rule.Rule{ipv4Length.Is(headers), tcpDataOffset.Is([]byte{words << 4}), rule.Goto(handshake.name)})
	}

	for _, subnet := range w.ownSubnets(checkers) {
		rules = append(rules, rule.Rule{w.SourceWithin(subnet), rule.TCP, rule.Jump(withoutData.name)})
	}
	return []namedChain{handshake, withoutData}, rules
}
