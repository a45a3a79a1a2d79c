package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"pgregory.net/rapid"
)

var addr = netip.MustParseAddr

// testNames returns two networks. On "front", two containers share an alias.
func testNames() *Names {
	return NewNames([]Record{
		{
			Network:     "n1",
			NetworkName: "front",
			Names:       []string{"web1", "Web", "a1b2c3d4e5f6", "my.host"},
			Addrs:       []netip.Addr{addr("10.1.0.2")},
		},
		{
			Network:     "n1",
			NetworkName: "front",
			Names:       []string{"web2", "web"},
			Addrs:       []netip.Addr{addr("10.1.0.3")},
		},
		{
			Network:     "n2",
			NetworkName: "back",
			Names:       []string{"db", "db"},
			Addrs:       []netip.Addr{addr("10.2.0.2"), addr("fd00::2")},
		},
		{
			Network:     "n2",
			NetworkName: "back",
			Names:       []string{"web"},
			Addrs:       []netip.Addr{addr("10.2.0.9")},
		},
		{Network: "n2", NetworkName: "back", Names: []string{"nobody"}},
	})
}

func viewOf(networks ...string) *View {
	view := &View{Networks: networks, Links: map[string]string{"Base": "DB"}}
	for _, n := range networks {
		view.Subnets = append(view.Subnets, map[string]netip.Prefix{
			"n1": netip.MustParsePrefix("10.1.0.0/24"),
			"n2": netip.MustParsePrefix("10.2.0.0/24"),
		}[n])
	}
	return view
}

func newSession(view *View) *Session {
	s := New(Config{Log: slog.New(slog.DiscardHandler)})
	s.SetNames(testNames())
	session := &Session{server: s, forwardSlots: make(chan struct{}, maxForwardsPerSession)}
	session.view.Store(view)
	return session
}

func newQuery(name string, kind uint16) *dns.Msg {
	return new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
}

// summarize returns the response code and the sorted answer data.
func summarize(r *dns.Msg) string {
	out := []string{}
	for _, rr := range r.Answer {
		switch v := rr.(type) {
		case *dns.A:
			out = append(out, v.A.String())
		case *dns.AAAA:
			out = append(out, v.AAAA.String())
		case *dns.PTR:
			out = append(out, v.Ptr)
		}
	}

	slices.Sort(out)
	return strings.TrimSpace(dns.RcodeToString[r.Rcode] + " " + strings.Join(out, " "))
}

func TestAnswers(t *testing.T) {
	for _, test := range []struct {
		name string
		view *View
		q    *dns.Msg
		want string
	}{
		{"by name", viewOf("n1"), newQuery("web1", dns.TypeA), "NOERROR 10.1.0.2"},
		{"in capitals", viewOf("n1"), newQuery("WEB1", dns.TypeA), "NOERROR 10.1.0.2"},
		{"by short ID", viewOf("n1"), newQuery("a1b2c3d4e5f6", dns.TypeA), "NOERROR 10.1.0.2"},
		{"a name with a dot", viewOf("n1"), newQuery("my.host", dns.TypeA), "NOERROR 10.1.0.2"},
		{"with its network", viewOf("n1"), newQuery("web1.front", dns.TypeA), "NOERROR 10.1.0.2"},
		{"with another network", viewOf("n1"), newQuery("web.back", dns.TypeA), "NXDOMAIN"},
		{"with the second network", viewOf("n1", "n2"), newQuery("web.back", dns.TypeA), "NOERROR 10.2.0.9"},
		{"a shared alias", viewOf("n1"), newQuery("web", dns.TypeA), "NOERROR 10.1.0.2 10.1.0.3"},
		{"the first network's", viewOf("n2", "n1"), newQuery("web", dns.TypeA), "NOERROR 10.2.0.9"},
		{"of another network", viewOf("n1"), newQuery("db", dns.TypeA), "NXDOMAIN"},
		{"a link", viewOf("n2"), newQuery("base", dns.TypeA), "NOERROR 10.2.0.2"},
		{"IPv6", viewOf("n2"), newQuery("db", dns.TypeAAAA), "NOERROR fd00::2"},
		{"any", viewOf("n2"), newQuery("db", dns.TypeANY), "NOERROR 10.2.0.2 fd00::2"},
		{"no IPv6", viewOf("n1"), newQuery("web1", dns.TypeAAAA), "NOERROR"},
		{"another type", viewOf("n1"), newQuery("web1", dns.TypeMX), "NOERROR"},
		{"a name without an address", viewOf("n2"), newQuery("nobody", dns.TypeA), "NOERROR"},
		{"no such name", viewOf("n1"), newQuery("nothing", dns.TypeA), "NXDOMAIN"},
		{"no networks", viewOf(), newQuery("web1", dns.TypeA), "NXDOMAIN"},
		{"reverse", viewOf("n1"), newQuery("2.0.1.10.in-addr.arpa", dns.TypePTR), "NOERROR web1.front."},
		{"reverse of nobody", viewOf("n1"), newQuery("77.0.1.10.in-addr.arpa", dns.TypePTR), "NXDOMAIN"},
		{"reverse of another network", viewOf("n1"), newQuery("2.0.2.10.in-addr.arpa", dns.TypePTR), "NXDOMAIN"},
		{"reverse of nothing", viewOf("n1"), newQuery("x.in-addr.arpa", dns.TypePTR), "NXDOMAIN"},
		{"no question", viewOf("n1"), new(dns.Msg), "FORMERR"},
		{"two questions", viewOf("n1"),
			&dns.Msg{Question: []dns.Question{newQuery("a", 1).Question[0], newQuery("b", 1).Question[0]}}, "FORMERR"},
		{"an update", viewOf("n1"), new(dns.Msg).SetUpdate("front."), "NOTIMP"},
		{"EDNS of the future", viewOf("n1"), func() *dns.Msg {
			q := newQuery("web1", dns.TypeA).SetEdns0(1232, false)
			q.IsEdns0().SetVersion(1)
			return q
		}(), "BADSIG"}, // BADVERS has the same number
	} {
		q := test.q.Copy()
		r := newSession(test.view).respond(t.Context(), q, false)
		if got := summarize(r); got != test.want {
			t.Errorf("%s: %q; want %q", test.name, got, test.want)
		}

		if r.Id != q.Id || !r.Response || !r.RecursionAvailable && test.want != "FORMERR" ||
			(q.IsEdns0() == nil) != (r.IsEdns0() == nil) {
			t.Errorf("%s: %v", test.name, r)
		}
	}

	if r := newSession(viewOf()).respond(t.Context(), &dns.Msg{MsgHdr: dns.MsgHdr{Response: true}}, false); r != nil {
		t.Errorf("the server replied to a response: %v", r)
	}
}

// TestSpread checks that each address of a name sometimes comes first.
func TestSpread(t *testing.T) {
	session, first := newSession(viewOf("n1")), map[string]int{}
	for range 200 {
		first[session.respond(t.Context(), newQuery("web", dns.TypeA), false).Answer[0].(*dns.A).A.String()]++
	}
	if first["10.1.0.2"] < 50 || first["10.1.0.3"] < 50 {
		t.Errorf("%v", first)
	}
}

// TestTruncation checks that an oversized response is truncated over UDP and complete over TCP.
func TestTruncation(t *testing.T) {
	var many []netip.Addr
	for i := range 200 {
		many = append(many, netip.AddrFrom4([4]byte{10, 1, 1, byte(i)}))
	}

	session := newSession(viewOf("n1"))
	session.server.SetNames(NewNames([]Record{{
		Network:     "n1",
		NetworkName: "front",
		Names:       []string{"many"},
		Addrs:       many,
	}}))
	for _, test := range []struct {
		q         *dns.Msg
		tcp       bool
		maxSize   int
		truncated bool
	}{
		{newQuery("many", dns.TypeA), false, 512, true},
		{newQuery("many", dns.TypeA).SetEdns0(1232, false), false, 1232, true},
		{newQuery("many", dns.TypeA).SetEdns0(65535, false), false, 4096, false},
		{newQuery("many", dns.TypeA).SetEdns0(1, false), false, 512, true},
		{newQuery("many", dns.TypeA), true, 65535, false},
	} {
		r := session.respond(t.Context(), test.q, test.tcp)
		b, err := r.Pack()
		if err != nil || len(b) > test.maxSize || r.Truncated != test.truncated ||
			!test.truncated && len(r.Answer) != 200 {
			t.Errorf("%d bytes, cut %t, %d answers, %v; want at most %d, %t",
				len(b), r.Truncated, len(r.Answer), err, test.maxSize, test.truncated)
		}
	}
}

// TestTable compares lookups with a linear search of random records.
func TestTable(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var records []Record
		for range rapid.IntRange(0, 12).Draw(t, "records") {
			n := rapid.IntRange(0, 2).Draw(t, "network")
			r := Record{Network: fmt.Sprint("id", n), NetworkName: fmt.Sprint("net", n)}
			for range rapid.IntRange(0, 3).Draw(t, "names") {
				r.Names = append(r.Names, rapid.SampledFrom([]string{"a", "B", "c.d", "b"}).Draw(t, "name"))
			}

			if rapid.Bool().Draw(t, "addressed") {
				r.Addrs = append(r.Addrs,
					netip.AddrFrom4([4]byte{10, byte(n), 0, byte(rapid.IntRange(1, 6).Draw(t, "addr"))}))
			}

			records = append(records, r)
		}

		n := NewNames(records)
		for _, id := range []string{"id0", "id1", "id2"} {
			for _, name := range []string{"a", "b", "c.d", "e"} {
				var want []netip.Addr
				exists := false
				for _, r := range records {
					if r.Network == id &&
						slices.ContainsFunc(r.Names, func(s string) bool { return strings.EqualFold(s, name) }) {
						exists = true
						for _, a := range r.Addrs {
							if !slices.Contains(want, a) {
								want = append(want, a)
							}
						}
					}
				}

				for _, asked := range []string{name, strings.ToUpper(name) + ".", name + ".net" + id[2:]} {
					got, known := n.lookup(&View{Networks: []string{id}}, asked)
					if known != exists || !slices.Equal(got, want) {
						t.Fatalf("%s on %s: %v %t; want %v %t", asked, id, got, known, want, exists)
					}
				}
			}
		}
	})
}

// listenOnOnePort listens on a port that is free for both UDP and TCP, which the kernel hands out separately.
func listenOnOnePort(t *testing.T) (net.PacketConn, net.Listener) {
	t.Helper()
	for attempt := 1; ; attempt++ {
		tcp, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		udp, err := net.ListenPacket("udp4", tcp.Addr().String())
		if err == nil {
			return udp, tcp
		}

		tcp.Close()
		if attempt == 100 {
			t.Fatal(err)
		}
	}
}

// upstream starts a name server on the loopback interface and returns its address.
func upstream(t *testing.T, h dns.HandlerFunc) netip.AddrPort {
	t.Helper()
	udp, tcp := listenOnOnePort(t)
	addrPort := netip.MustParseAddrPort(udp.LocalAddr().String())
	for _, s := range []*dns.Server{{PacketConn: udp, Handler: h}, {Listener: tcp, Handler: h}} {
		go func() { _ = s.ActivateAndServe() }()
	}

	t.Cleanup(func() { _ = udp.Close(); _ = tcp.Close() })
	return addrPort
}

func respondWith(code int, a string) dns.HandlerFunc {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetRcode(q, code)
		if a != "" {
			r.Answer = []dns.RR{&dns.A{Hdr: header(q.Question[0].Name, dns.TypeA), A: net.ParseIP(a)}}
		}
		_ = w.WriteMsg(r)
	}
}

func servers(list ...netip.AddrPort) Upstreams {
	return Upstreams{List: func() []netip.AddrPort { return list }, Dial: new(net.Dialer).DialContext}
}

func TestForward(t *testing.T) {
	good := upstream(t, respondWith(0, "203.0.113.5"))
	broken := upstream(t, respondWith(dns.RcodeServerFailure, ""))
	refusing := upstream(t, respondWith(dns.RcodeRefused, ""))
	missing := upstream(t, respondWith(dns.RcodeNameError, ""))
	liar := upstream(t, func(w dns.ResponseWriter, q *dns.Msg) {
		_ = w.WriteMsg(new(dns.Msg).SetReply(newQuery("other.example", dns.TypeA)))
		r := new(dns.Msg).SetReply(q)
		r.Question[0].Name = "other.example."
		_ = w.WriteMsg(r)
	})
	closed := netip.MustParseAddrPort("127.0.0.1:1")
	for _, test := range []struct {
		name string
		s    Upstreams
		want string
	}{
		{"one", servers(good), "NOERROR 203.0.113.5"},
		{"after a broken one", servers(broken, refusing, good), "NOERROR 203.0.113.5"},
		{"after one that is not there", servers(closed, good), "NOERROR 203.0.113.5"},
		{"after one that answers something else", servers(liar, good), "NOERROR 203.0.113.5"},
		{"no such name", servers(missing, good), "NXDOMAIN"},
		{"all broken", servers(broken, refusing), "REFUSED"},
		{"nobody there", servers(closed), "SERVFAIL"},
		{"nobody to ask", Upstreams{}, "NXDOMAIN"},
	} {
		for _, tcp := range []bool{false, true} {
			view := viewOf("n1")
			view.Upstreams = test.s
			q := newQuery("www.example.com", dns.TypeA)
			r := newSession(view).respond(t.Context(), q, tcp)
			if got := summarize(r); got != test.want || r.Id != q.Id || r.Question[0] != q.Question[0] {
				t.Errorf("%s (TCP %t): %q; want %q", test.name, tcp, got, test.want)
			}

			got := summarize(newSession(view).respond(t.Context(), newQuery("web1", dns.TypeA), tcp))
			if got != "NOERROR 10.1.0.2" {
				t.Errorf("%s: a container's name: %s", test.name, got)
			}
		}
	}
}

// TestForwardIsBounded checks the per-container limit on forwarded queries, and that they can be canceled.
func TestForwardIsBounded(t *testing.T) {
	release := make(chan struct{})
	var waiting atomic.Int32
	view := viewOf("n1")
	view.Upstreams = Upstreams{List: func() []netip.AddrPort {
		return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:53")}
	},
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			waiting.Add(1)
			select {
			case <-release:
			case <-ctx.Done():
			}

			return nil, errors.New("no way there")
		}}
	session := newSession(view)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan string)
	for range maxForwardsPerSession {
		go func() { done <- summarize(session.respond(ctx, newQuery("www.example.com", dns.TypeA), false)) }()
	}

	deadline := time.After(time.Minute)
	for waiting.Load() < maxForwardsPerSession {
		select {
		case <-deadline:
			t.Fatalf("%d wait", waiting.Load())
		case <-time.After(time.Millisecond):
		}
	}

	if got := summarize(session.respond(ctx, newQuery("www.example.com", dns.TypeA), false)); got != "REFUSED" {
		t.Errorf("one too many: %s", got)
	}

	if got := summarize(session.respond(ctx, newQuery("web1", dns.TypeA), false)); got != "NOERROR 10.1.0.2" {
		t.Errorf("a container's name meanwhile: %s", got)
	}

	cancel()
	for range maxForwardsPerSession {
		if got := <-done; got != "SERVFAIL" {
			t.Errorf("at the end: %s", got)
		}
	}

	close(release)
}

// TestServe covers real sockets: UDP, TCP, malformed packets and Close.
func TestServe(t *testing.T) {
	udp, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	tcp, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := New(Config{Log: slog.New(slog.DiscardHandler)})
	s.SetNames(testNames())
	session := s.Serve(viewOf("n1"), udp, tcp)
	if c, err := net.Dial("udp4", udp.LocalAddr().String()); err == nil {
		_, _ = c.Write([]byte("not a question"))
		_ = c.Close()
	}

	query := func(proto, addrPort string) string {
		r, _, err := (&dns.Client{
			Net:     proto,
			Timeout: 5 * time.Second,
		}).ExchangeContext(t.Context(), newQuery("web1", dns.TypeA), addrPort)
		if err != nil {
			return err.Error()
		}

		return summarize(r)
	}
	for proto, addrPort := range map[string]string{"udp": udp.LocalAddr().String(), "tcp": tcp.Addr().String()} {
		if got := query(proto, addrPort); got != "NOERROR 10.1.0.2" {
			t.Errorf("%s: %s", proto, got)
		}
	}

	session.SetView(viewOf("n2"))
	if got := query("udp", udp.LocalAddr().String()); got != "NXDOMAIN" {
		t.Errorf("on another network: %s", got)
	}

	if err := session.Close(); err != nil {
		t.Error(err)
	}

	if got := query("tcp", tcp.Addr().String()); !strings.Contains(got, "refused") {
		t.Errorf("after the end: %s", got)
	}
}

// FuzzRespond checks that every query gets a matching response within the size limit.
func FuzzRespond(f *testing.F) {
	for _, q := range []*dns.Msg{
		newQuery("web", dns.TypeA), newQuery("web1.front", dns.TypeAAAA).SetEdns0(1232, true),
		newQuery("2.0.1.10.in-addr.arpa", dns.TypePTR),
		newQuery("db", dns.TypeANY), new(dns.Msg).SetUpdate("front."), new(dns.Msg),
	} {
		b, err := q.Pack()
		if err != nil {
			f.Fatal(err)
		}

		f.Add(b, false)
		f.Add(b, true)
	}

	session := newSession(viewOf("n1", "n2"))
	f.Fuzz(func(t *testing.T, packet []byte, tcp bool) {
		q := new(dns.Msg)
		if err := q.Unpack(packet); err != nil {
			return
		}

		r := session.respond(t.Context(), q, tcp)
		if q.Response != (r == nil) {
			t.Fatalf("%v is answered by %v", q, r)
		}

		if r == nil {
			return
		}

		b, err := r.Pack()
		if err != nil {
			return // the server answers SERVFAIL
		}

		if r.Id != q.Id || !r.Response || len(b) > maxResponseSize(q, tcp) {
			t.Fatalf("%d bytes: %v answers %v", len(b), r, q)
		}
	})
}

func TestHostServers(t *testing.T) {
	if got := HostServers("testdata/nothing"); got != nil {
		t.Errorf("no file: %v", got)
	}
}
