package dns

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// slowUpstreams returns servers in memory, each of which answers after its delay.
func slowUpstreams(delays []time.Duration) Upstreams {
	var list []netip.AddrPort
	for i := range delays {
		list = append(list, netip.AddrPortFrom(addr("127.0.0.1"), uint16(i)))
	}

	upstreams := servers(list...)
	upstreams.Dial = func(ctx context.Context, _, to string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			conn := &dns.Conn{Conn: server}
			q, err := conn.ReadMsg()
			if err != nil {
				return
			}

			select {
			case <-time.After(delays[netip.MustParseAddrPort(to).Port()]):
				_ = conn.WriteMsg(new(dns.Msg).SetReply(q))
			case <-ctx.Done():
			}
		}()
		return client, nil
	}

	return upstreams
}

func TestSlowNameServers(t *testing.T) {
	const slow, dead = 2600 * time.Millisecond, time.Hour
	for _, test := range []struct {
		delays []time.Duration
		want   string
		after  time.Duration
	}{
		{[]time.Duration{slow}, "NOERROR", slow},
		{[]time.Duration{4900 * time.Millisecond}, "NOERROR", 4900 * time.Millisecond},
		{[]time.Duration{slow, dead}, "NOERROR", slow},
		{[]time.Duration{dead, 0}, "NOERROR", 2 * time.Second},
		{[]time.Duration{dead, slow}, "NOERROR", 2*time.Second + slow},
		{[]time.Duration{dead}, "SERVFAIL", 7 * time.Second},
		{[]time.Duration{dead, dead, dead}, "SERVFAIL", forwardTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			session := newSession(&View{Upstreams: slowUpstreams(test.delays)})
			begin := time.Now()

			got := summarize(session.respond(t.Context(), newQuery("www.example.test", dns.TypeA), false))
			if took := time.Since(begin); got != test.want || took != test.after {
				t.Errorf("%v: got %s after %v, want %s after %v", test.delays, got, took, test.want, test.after)
			}
		})
	}
}
