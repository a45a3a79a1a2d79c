package dns

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Limits on forwarding. By default, a client retries after 5 s (resolv.conf(5)).
const (
	nextServerDelay       = 2 * time.Second  // until the next server is asked too
	serverTimeout         = 5 * time.Second  // per upstream server
	forwardTimeout        = 10 * time.Second // for all servers and rounds
	forwardRounds         = 2
	maxForwardsPerSession = 128  // concurrent queries per container
	maxForwards           = 1024 // concurrent queries in total, as in Docker
	maxServers            = 8
)

// Upstreams describes the servers that resolve external names.
type Upstreams struct {
	// List returns the current servers. It may be nil or return none.
	List func() []netip.AddrPort
	// Dial connects to a server from the appropriate network namespace.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// HostServers reads the name servers of a resolv.conf.
func HostServers(path string) []netip.AddrPort {
	c, err := dns.ClientConfigFromFile(path)
	if err != nil {
		return nil
	}

	var out []netip.AddrPort
	for _, s := range c.Servers {
		if a, err := netip.ParseAddr(s); err == nil {
			out = append(out, netip.AddrPortFrom(a, 53))
		}
	}

	return out
}

// forward sends q to the view's upstream servers in turn. Without any, the response is NXDOMAIN.
func (s *Session) forward(ctx context.Context, view *View, q *dns.Msg, overTCP bool) *dns.Msg {
	var servers []netip.AddrPort
	if view.Upstreams.List != nil {
		servers = view.Upstreams.List()
	}

	if len(servers) == 0 {
		return newErrorReply(q, dns.RcodeNameError)
	}

	servers = servers[:min(len(servers), maxServers)]
	select {
	case s.forwardSlots <- struct{}{}:
		defer func() { <-s.forwardSlots }()
	default:
		return newErrorReply(q, dns.RcodeRefused)
	}

	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	select {
	case s.server.forwardSlots <- struct{}{}:
		defer func() { <-s.server.forwardSlots }()
	case <-ctx.Done():
		return newErrorReply(q, dns.RcodeServerFailure)
	}

	r := askInTurn(ctx, servers, func(server netip.AddrPort) *dns.Msg {
		r, err := exchange(ctx, view.Upstreams.Dial, server, q, overTCP)
		if err != nil && ctx.Err() == nil {
			s.server.cfg.Log.Debug("a name server does not answer", "server", server, "error", err)
		}
		return r
	})
	if r == nil {
		return newErrorReply(q, dns.RcodeServerFailure)
	}

	return r
}

// askInTurn returns the first usable response, else the last failure that a server has sent, else nil. It asks the next
// server when one fails, or after nextServerDelay. A slow server's response still counts after that.
func askInTurn(ctx context.Context, servers []netip.AddrPort, ask func(netip.AddrPort) *dns.Msg) *dns.Msg {
	maxTries := forwardRounds * len(servers)
	responses := make(chan *dns.Msg, maxTries)

	var failure *dns.Msg
	for started, ended := 0, 0; ended < maxTries; {
		if started < maxTries {
			server := servers[started%len(servers)]
			started++
			go func() { responses <- ask(server) }()
		}

		select {
		case r := <-responses:
			ended++
			if r == nil {
				continue
			}
			if !isServerFailure(r) {
				return r
			}

			failure = r
			if started <= len(servers) {
				maxTries = len(servers) // a second round is only for lost packets
			}
		case <-time.After(nextServerDelay):
		case <-ctx.Done():
			return failure
		}
	}

	return failure
}

// isServerFailure reports whether another server may give a better response than r.
func isServerFailure(r *dns.Msg) bool {
	return r.Rcode == dns.RcodeServerFailure || r.Rcode == dns.RcodeRefused || r.Rcode == dns.RcodeNotImplemented
}

// exchange sends q to one server under a fresh ID, and returns the response with q's ID. It rejects a response to a
// different question.
func exchange(
	ctx context.Context,
	dial func(context.Context, string, string) (net.Conn, error),
	server netip.AddrPort,
	q *dns.Msg,
	overTCP bool,
) (*dns.Msg, error) {
	network := "udp"
	if overTCP {
		network = "tcp"
	}

	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	c, err := dial(ctx, network, server.String())
	if err != nil {
		return nil, err
	}
	defer c.Close()

	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()

	query := q.Copy()
	query.Id = dns.Id()
	client := &dns.Client{
		Net:     network,
		Timeout: serverTimeout,
		UDPSize: dns.MaxMsgSize, // some servers exceed the advertised size
	}
	r, _, err := client.ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: c})
	if err != nil {
		return nil, err
	}
	if len(r.Question) != 1 ||
		!strings.EqualFold(r.Question[0].Name, q.Question[0].Name) ||
		r.Question[0].Qtype != q.Question[0].Qtype {
		return nil, dns.ErrId
	}

	r.Id, r.Question = q.Id, q.Question
	return r, nil
}
