package dns

import (
	"context"
	"math/rand/v2"
	"net/netip"

	"github.com/miekg/dns"
)

const (
	// ttl is the TTL of container names. It is zero because a cached response would outlive the container.
	ttl = 0
	// maxUDPSize is the largest UDP message, in bytes, as RFC 6891 suggests.
	maxUDPSize = 4096
)

// respond returns the response to q, or nil if q is not a query.
func (s *Session) respond(ctx context.Context, q *dns.Msg, overTCP bool) *dns.Msg {
	if q == nil || q.Response {
		return nil
	}

	limit := maxResponseSize(q, overTCP)
	r := s.resolve(ctx, q, overTCP)
	if opt := q.IsEdns0(); opt != nil {
		if r.IsEdns0() == nil {
			r.SetEdns0(maxUDPSize, opt.Do())
		}

		if opt.Version() != 0 {
			r = newErrorReply(q, dns.RcodeBadVers)
			r.SetEdns0(maxUDPSize, false)
		}
	}

	r.Compress = true
	r.Truncate(limit)
	return r
}

// maxResponseSize returns the size limit for the response to q, in bytes.
func maxResponseSize(q *dns.Msg, overTCP bool) int {
	if overTCP {
		return dns.MaxMsgSize
	}
	limit := dns.MinMsgSize
	if opt := q.IsEdns0(); opt != nil {
		limit = max(limit, min(int(opt.UDPSize()), maxUDPSize))
	}
	return limit
}

func (s *Session) resolve(ctx context.Context, q *dns.Msg, overTCP bool) *dns.Msg {
	if q.Opcode != dns.OpcodeQuery {
		return newErrorReply(q, dns.RcodeNotImplemented)
	}
	if len(q.Question) != 1 {
		return newErrorReply(q, dns.RcodeFormatError)
	}

	names, view := s.server.names.Load(), s.view.Load()
	question := q.Question[0]
	if question.Qclass == dns.ClassINET || question.Qclass == dns.ClassANY {
		if r := resolveLocal(names, view, q); r != nil {
			if view.BeforeAnswer != nil {
				view.BeforeAnswer()
			}

			return r
		}
	}

	return s.forward(ctx, view, q, overTCP)
}

// resolveLocal answers q from the table. It returns nil if the query must be forwarded.
func resolveLocal(names *Names, view *View, q *dns.Msg) *dns.Msg {
	question := q.Question[0]
	if question.Qtype == dns.TypePTR {
		addr, ok := parseReverseName(question.Name)
		if !ok {
			return nil
		}

		name, authoritative := names.reverseLookup(view, addr)
		if !authoritative {
			return nil
		}

		if name == "" {
			r := newErrorReply(q, dns.RcodeNameError)
			r.Authoritative = true
			return r
		}

		r := newReply(q)
		r.Answer = []dns.RR{&dns.PTR{Hdr: header(question.Name, dns.TypePTR), Ptr: dns.Fqdn(name)}}
		return r
	}

	addrs, known := names.lookup(view, question.Name)
	if !known {
		return nil
	}

	r := newReply(q) // stays empty (NODATA) if the name has no record of the requested type
	for _, a := range shuffled(addrs) {
		anyType := question.Qtype == dns.TypeANY
		switch {
		case a.Is4() && (anyType || question.Qtype == dns.TypeA):
			r.Answer = append(r.Answer, &dns.A{Hdr: header(question.Name, dns.TypeA), A: a.AsSlice()})
		case a.Is6() && (anyType || question.Qtype == dns.TypeAAAA):
			r.Answer = append(r.Answer, &dns.AAAA{Hdr: header(question.Name, dns.TypeAAAA), AAAA: a.AsSlice()})
		}
	}

	return r
}

// shuffled returns a copy in random order, which spreads out clients that use the first address.
func shuffled(addrs []netip.Addr) []netip.Addr {
	out := make([]netip.Addr, len(addrs))
	for i, k := range rand.Perm(len(addrs)) {
		out[i] = addrs[k]
	}
	return out
}

func header(name string, kind uint16) dns.RR_Header {
	return dns.RR_Header{
		Name:   name,
		Rrtype: kind,
		Class:  dns.ClassINET,
		Ttl:    ttl,
	}
}

// newReply returns an empty authoritative response to q.
func newReply(q *dns.Msg) *dns.Msg {
	r := new(dns.Msg).SetReply(q)
	r.Authoritative, r.RecursionAvailable = true, true
	return r
}

func newErrorReply(q *dns.Msg, code int) *dns.Msg {
	r := new(dns.Msg).SetRcode(q, code)
	r.RecursionAvailable = true
	return r
}
