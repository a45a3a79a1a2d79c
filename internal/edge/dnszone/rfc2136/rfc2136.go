// Package rfc2136 changes a zone by dynamic updates (RFC 2136) to its primary server, over TCP. Requests and responses
// are signed with a TSIG key.
package rfc2136

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"shoal.dev/shoal/internal/edge/dnszone"
)

const (
	exchangeTimeout = 5 * time.Second
	// maxClockSkew is the value that RFC 8945 recommends, in seconds.
	maxClockSkew = 300
)

type provider struct {
	zone   string
	server string
	key    tsigKey
}

// New returns the provider for a zone on server, which is HOST:PORT. It fails only if keyFile holds no usable key.
func New(zone, server string, keyFile []byte) (dnszone.Provider, error) {
	key, err := parseKey(string(keyFile))
	if err != nil {
		return nil, err
	}
	return &provider{zone: zone, server: server, key: key}, nil
}

// Read sends one query for each key. A name that does not exist yet may show the records of a wildcard.
func (p *provider) Read(ctx context.Context, keys []dnszone.Key) ([]dnszone.Set, error) {
	conn, hangUp, err := p.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer hangUp()

	// The server also answers for a "zone" that is only a name in one, but would refuse every change.
	soa, err := p.query(conn, dnszone.Key{Name: p.zone, Type: "SOA"})
	if err != nil {
		return nil, err
	}
	if len(soa.Values) == 0 {
		return nil, p.noSuchZone()
	}

	sets := make([]dnszone.Set, len(keys))
	for i, key := range keys {
		sets[i], err = p.query(conn, key)
		if err != nil {
			return nil, err
		}
	}

	return sets, nil
}

func (p *provider) query(conn net.Conn, key dnszone.Key) (dnszone.Set, error) {
	request := new(dns.Msg).SetQuestion(key.Name+".", dns.StringToType[string(key.Type)])
	request.RecursionDesired = false

	switch reply, err := p.exchange(conn, request); {
	case err != nil:
		return dnszone.Set{}, err
	case reply.Authoritative && (reply.Rcode == dns.RcodeSuccess || reply.Rcode == dns.RcodeNameError):
		return decodeSet(key, reply.Answer), nil
	case reply.Rcode == dns.RcodeSuccess && key.Name != p.zone:
		return dnszone.Set{}, fmt.Errorf("%s delegates %s to another zone: add that with 'shoal dns add'",
			p.server, key.Name)
	default:
		return dnszone.Set{}, fmt.Errorf("%s does not serve %s (%s): give the zone's primary server",
			p.server, key.Name, dns.RcodeToString[reply.Rcode])
	}
}

func (p *provider) noSuchZone() error {
	return fmt.Errorf("%s has no zone %s: give the name that has the SOA record", p.server, p.zone)
}

func decodeSet(key dnszone.Key, answer []dns.RR) dnszone.Set {
	set := dnszone.Set{Key: key}
	for _, rr := range answer {
		header := rr.Header()
		if !strings.EqualFold(header.Name, key.Name+".") || dns.TypeToString[header.Rrtype] != string(key.Type) {
			continue // a CNAME, or its target
		}

		set.TTL = header.Ttl
		if txt, ok := rr.(*dns.TXT); ok {
			set.Values = append(set.Values, strings.Join(txt.Txt, ""))
		} else {
			set.Values = append(set.Values, dns.Field(rr, 1))
		}
	}

	slices.Sort(set.Values)
	return set
}

// Apply removes and adds single values, so it keeps those of other writers and never conflicts.
func (p *provider) Apply(ctx context.Context, changes []dnszone.Change) error {
	conn, hangUp, err := p.dial(ctx)
	if err != nil {
		return err
	}
	defer hangUp()

	reply, err := p.exchange(conn, p.encodeUpdate(changes))
	if err != nil || reply.Rcode == dns.RcodeSuccess {
		return err
	}

	var sets []string
	for _, c := range changes {
		sets = append(sets, c.New.Name+" "+string(c.New.Type))
	}

	reason := dns.RcodeToString[reply.Rcode] + "; see its log"
	switch reply.Rcode {
	case dns.RcodeRefused:
		reason = fmt.Sprintf("allow that for key %q in the zone's update-policy", p.key.name)
	case dns.RcodeYXRrset:
		reason = "remove the name's CNAME record"
	}

	return fmt.Errorf("%s refuses to change %s: %s", p.server, strings.Join(sets, ", "), reason)
}

func (p *provider) encodeUpdate(changes []dnszone.Change) *dns.Msg {
	update := new(dns.Msg).SetUpdate(p.zone + ".")
	for _, c := range changes {
		// A server would ignore records beside a CNAME, and report success.
		update.RRsetNotUsed([]dns.RR{&dns.CNAME{Hdr: dns.RR_Header{Name: c.New.Name + ".", Rrtype: dns.TypeCNAME}}})
		update.Remove(encodeSet(c.Old, c.New.Values))
		if slices.Equal(c.Old.Values, c.New.Values) { // only the TTL changes
			update.Insert(encodeSet(c.New, nil))
		} else {
			update.Insert(encodeSet(c.New, c.Old.Values))
		}
	}
	return update
}

func encodeSet(set dnszone.Set, except []string) (records []dns.RR) {
	header := dns.RR_Header{Name: set.Name + ".", Rrtype: dns.StringToType[string(set.Type)], Ttl: set.TTL}
	for _, value := range set.Values {
		switch {
		case slices.Contains(except, value):
		case set.Type == dnszone.A:
			records = append(records, &dns.A{Hdr: header, A: net.ParseIP(value)})
		case set.Type == dnszone.AAAA:
			records = append(records, &dns.AAAA{Hdr: header, AAAA: net.ParseIP(value)})
		default:
			records = append(records, &dns.TXT{Hdr: header, Txt: []string{value}})
		}
	}
	return records
}

// dial returns a connection that closes when ctx is done or hangUp is called.
func (p *provider) dial(ctx context.Context) (conn net.Conn, hangUp func(), err error) {
	conn, err = (&net.Dialer{Timeout: exchangeTimeout}).DialContext(ctx, "tcp", p.server)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot reach the DNS server: %w", err)
	}

	ctx, hangUp = context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, hangUp, nil
}

// exchange sends a request and returns the response, whose signature is valid.
func (p *provider) exchange(conn net.Conn, request *dns.Msg) (*dns.Msg, error) {
	client := dns.Client{Timeout: exchangeTimeout, TsigSecret: map[string]string{p.key.name: p.key.secret}}
	request.SetTsig(p.key.name, p.key.algorithm, maxClockSkew, time.Now().Unix())

	// A used dns.Conn would chain this signature to the last one.
	reply, _, err := client.ExchangeWithConn(request, &dns.Conn{Conn: conn})
	if reply == nil {
		return nil, fmt.Errorf("%s does not respond: %w", p.server, err)
	}

	switch signature := reply.IsTsig(); {
	case signature == nil:
		return nil, fmt.Errorf("%s did not sign its response: give the zone's primary server", p.server)
	case signature.Error == dns.RcodeBadTime || errors.Is(err, dns.ErrTime):
		return nil, fmt.Errorf("the clocks of %s and the leader differ by more than %d s", p.server, maxClockSkew)
	case signature.Error != dns.RcodeSuccess:
		return nil, fmt.Errorf("%s rejects key %q (%s): it needs the same name, algorithm and secret",
			p.server, p.key.name, dns.RcodeToString[int(signature.Error)])
	case reply.Rcode == dns.RcodeNotAuth:
		return nil, p.noSuchZone()
	case err != nil:
		return nil, fmt.Errorf("invalid response from %s: %w", p.server, err)
	}

	return reply, nil
}
