package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	mdns "github.com/miekg/dns"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/netns"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == dnsprocess.Arg {
		if err := dnsprocess.Run(); err != nil {
			panic(err)
		}
		return
	}

	m.Run()
}

// resolve queries a container's embedded DNS server and returns the response code and data.
func resolve(ns *netns.Namespace, proto, name string, kind uint16) string {
	var r *mdns.Msg
	err := ns.Do(func() error {
		c, err := net.Dial(proto+"4", dns.Addr+":53")
		if err != nil {
			return err
		}
		defer c.Close()

		r, _, err = (&mdns.Client{
			Net:     proto,
			Timeout: time.Minute,
		}).ExchangeWithConn(new(mdns.Msg).SetQuestion(mdns.Fqdn(name), kind), &mdns.Conn{Conn: c})
		return err
	})
	if err != nil {
		return err.Error()
	}

	var out []string
	for _, rr := range r.Answer {
		out = append(out, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}

	slices.Sort(out)
	return strings.TrimSpace(mdns.RcodeToString[r.Rcode] + " " + strings.Join(out, " "))
}

// startNameServer starts a name server that resolves every name to answer.
func (l *lab) startNameServer(ns *netns.Namespace, at, answer string) {
	l.t.Helper()
	var udp net.PacketConn
	var tcp net.Listener
	l.must(ns.Do(func() (err error) {
		udp, err = net.ListenPacket("udp4", at+":53")
		if err != nil {
			return err
		}

		tcp, err = net.Listen("tcp4", at+":53")
		return err
	}))
	h := mdns.HandlerFunc(func(w mdns.ResponseWriter, q *mdns.Msg) {
		r := new(mdns.Msg).SetReply(q)
		r.Answer = []mdns.RR{&mdns.A{
			Hdr: mdns.RR_Header{
				Name:   q.Question[0].Name,
				Rrtype: mdns.TypeA,
				Class:  mdns.ClassINET,
			},
			A: net.ParseIP(answer),
		}}
		_ = w.WriteMsg(r)
	})
	for _, s := range []*mdns.Server{{PacketConn: udp, Handler: h}, {Listener: tcp, Handler: h}} {
		go func() { _ = s.ActivateAndServe() }()
	}

	l.t.Cleanup(func() { _ = udp.Close(); _ = tcp.Close() })
}

func withNames(networkName string, names ...string) engine.Attachment {
	req := onNetworks(networkName)
	req.Networks[0].Names = names
	return req
}

// TestNames checks name resolution from inside containers.
func TestNames(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.must(h.kernel.Close())
	h.cfg.ResolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	l.must(os.WriteFile(h.cfg.ResolvConf, []byte("nameserver 127.0.0.53\n"), 0o600))
	l.open(h)
	l.startNameServer(h.Namespace, "127.0.0.53", "203.0.113.53")
	for _, r := range []apinetwork.CreateRequest{{Name: "front"}, {Name: "back"}, {Name: "inner", Internal: true}} {
		l.createNetwork(h, r)
	}

	web := l.runOn(h, "web", withNames("front", "web", "www"))
	linked := withNames("front", "two", "www")
	linked.Networks[0].Links = map[string]string{"db": "web"}
	two := l.runOn(h, "two", linked)
	db := l.runOn(h, "db", withNames("back", "db"))
	inner := l.runOn(h, "inner", withNames("inner", "inner"))
	plain := l.run(h, "plain", "")
	own := withNames("inner", "own")
	own.Resolvers = append(own.Resolvers, inner.addr)
	l.startNameServer(inner.Namespace, inner.addr.String(), "203.0.113.99")
	asks := l.runOn(h, "asks", own)

	check := func(when string) {
		t.Helper()
		for _, test := range []struct {
			from *labContainer
			name string
			kind uint16
			want string
		}{
			{two, "web", mdns.TypeA, "NOERROR " + web.addr.String()},
			{two, "WEB.front", mdns.TypeA, "NOERROR " + web.addr.String()},
			{two, "web", mdns.TypeAAAA, "NOERROR"},
			{two, "db", mdns.TypeA, "NOERROR " + web.addr.String()},
			{web, "two", mdns.TypeA, "NOERROR " + two.addr.String()},
			{db, "db", mdns.TypeA, "NOERROR " + db.addr.String()},
			{db, "web", mdns.TypeA, "NOERROR 203.0.113.53"}, // the upstream server resolves every name
			{two, "www.example.com", mdns.TypeA, "NOERROR 203.0.113.53"},
			{inner, "www.example.com", mdns.TypeA, "NXDOMAIN"},
			{inner, "web", mdns.TypeA, "NXDOMAIN"},
			{asks, "www.example.com", mdns.TypeA, "NOERROR 203.0.113.99"},
			{asks, "inner", mdns.TypeA, "NOERROR " + inner.addr.String()},
		} {
			for _, proto := range []string{"udp", "tcp"} {
				if got := resolve(test.from.Namespace, proto, test.name, test.kind); got != test.want {
					t.Errorf("%s: %s asks for %s by %s: %q; want %q",
						when, test.from.id, test.name, proto, got, test.want)
				}
			}
		}

		b := web.addr.As4()
		reverse := fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa", b[3], b[2], b[1], b[0])
		if got := resolve(two.Namespace, "udp", reverse, mdns.TypePTR); got != "NOERROR web.front." {
			t.Errorf("%s: reverse lookup: %q", when, got)
		}

		got := resolve(two.Namespace, "udp", "www", mdns.TypeA)
		if !strings.Contains(got, web.addr.String()) || !strings.Contains(got, two.addr.String()) {
			t.Errorf("%s: alias shared by two containers: %q", when, got)
		}
	}
	check("at first")
	if got := resolve(plain.Namespace, "udp", "web", mdns.TypeA); !strings.Contains(got, "refused") {
		t.Errorf("the default bridge resolves names: %q", got)
	}

	// A container's own server on 0.0.0.0:53 gets its own queries, but not the ones to 127.0.0.11.
	l.startNameServer(web.Namespace, "0.0.0.0", "203.0.113.1")
	check("beside a name server in the container")
	err := two.Do(func() error {
		r, _, err := (&mdns.Client{Timeout: time.Minute}).Exchange(new(mdns.Msg).SetQuestion("x.", mdns.TypeA),
			web.addr.String()+":53")
		if err == nil && !strings.Contains(r.String(), "203.0.113.1") {
			err = errors.New(r.String())
		}

		return err
	})
	if err != nil {
		t.Errorf("a container's own name server: %v", err)
	}

	l.must(h.kernel.Close())
	check("while the daemon is down")

	l.open(h)
	check("after a restart")

	l.must(h.kernel.Close())
	l.must(dnsprocess.Stop(dnsSocket(h.cfg)))
	l.open(h)
	check("after an upgrade from a release without the DNS process")

	if _, err := h.kernel.Attach(t.Context(), "web", withNames("front", "renamed")); err != nil {
		t.Fatal(err)
	}

	if got := resolve(two.Namespace, "udp", "renamed", mdns.TypeA); got != "NOERROR "+web.addr.String() {
		t.Errorf("a new name: %q", got)
	}

	if got := resolve(two.Namespace, "udp", "web", mdns.TypeA); got != "NOERROR 203.0.113.53" {
		t.Errorf("the old name: %q", got)
	}

	l.must(h.kernel.Detach(t.Context(), "web"))
	if got := resolve(two.Namespace, "udp", "www", mdns.TypeA); got != "NOERROR "+two.addr.String() {
		t.Errorf("after its end: %q", got)
	}

	_, err = h.kernel.Attach(t.Context(), "short", withNames("front", "short"))
	l.must(err)
	outside := h.kernel.sandboxes.byID["short"].Endpoints[0].BridgePort
	l.must(h.kernel.Detach(t.Context(), "short"))
	l.eventually("nothing of ours keeps a namespace", func() bool {
		return !strings.Contains(l.sh(h.Namespace, "ip", "link"), outside)
	})

	if sb, err := h.kernel.Attach(t.Context(), "plain", onNetworks("bridge", "front")); err != nil || !sb.Names {
		t.Errorf("%+v, %v", sb, err)
	}

	if got := resolve(plain.Namespace, "udp", "two", mdns.TypeA); got != "NOERROR "+two.addr.String() {
		t.Errorf("from the bridge and another network: %q", got)
	}
}

// TestConcurrentNetworks creates, uses and removes networks and containers concurrently.
func TestConcurrentNetworks(t *testing.T) {
	l := newLab(t, 1)
	k := l.hosts[0].kernel
	var all sync.WaitGroup
	for i := range 6 {
		all.Go(func() {
			name := fmt.Sprint("net", i)
			for range 3 {
				if _, err := k.CreateNetwork(t.Context(), apinetwork.CreateRequest{Name: name}); err != nil {
					t.Error(err)
					return
				}

				a, err := k.Attach(t.Context(), name+"a", withNames(name, "a"))
				b, berr := k.Attach(t.Context(), name+"b", withNames(name, "b"))
				err = errors.Join(err, berr)
				if err != nil {
					t.Error(err)
					return
				}

				ns, err := netns.Open(b.NetNS)
				if err != nil {
					t.Error(err)
					return
				}

				if got := resolve(ns, "udp", "a", mdns.TypeA); got != "NOERROR "+a.Endpoints[0].Addr.String() {
					t.Errorf("%s: %q", name, got)
				}

				if _, err := k.RemoveNetwork(t.Context(), name); !errdefs.IsPermissionDenied(err) {
					t.Errorf("%s is removed while used: %v", name, err)
				}

				if err := errors.Join(ns.Close(), k.repair(t.Context()), k.Detach(t.Context(), name+"a"), k.Detach(t.Context(), name+"b")); err != nil {
					t.Error(err)
				}

				if _, err := k.RemoveNetwork(t.Context(), name); err != nil {
					t.Error(err)
				}
			}
		})
	}

	all.Wait()
	if got := k.LocalNetworks(); len(got) != 3 {
		t.Errorf("left: %+v", got)
	}
}

// BenchmarkAttachNamed measures how much the embedded DNS server adds to a container's start.
func BenchmarkAttachNamed(b *testing.B) {
	l := newLab(b, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "named"})
	for _, networkName := range []string{"bridge", "named"} {
		b.Run(networkName, func(b *testing.B) {
			var attached time.Duration
			for i := range b.N {
				id := fmt.Sprint(networkName, i)
				begin := time.Now()
				if _, err := h.kernel.Attach(b.Context(), id, withNames(networkName, id)); err != nil {
					b.Fatal(err)
				}

				attached += time.Since(begin)
				l.must(h.kernel.Detach(b.Context(), id))
			}

			b.ReportMetric(float64(attached.Microseconds())/float64(b.N), "µs/attach")
		})
	}
}

// A resolver such as nginx's sends all its queries from one port, so conntrack keeps its first translation.
func TestAResolverWithOnePortOutlastsTheDaemon(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "front"})
	web := l.runOn(h, "web", withNames("front", "web"))

	var conn net.Conn
	l.must(web.Do(func() (err error) {
		conn, err = net.Dial("udp4", dns.Addr+":53")
		return err
	}))
	defer conn.Close()

	ask := func() error {
		query := new(mdns.Msg).SetQuestion("web.", mdns.TypeA)
		_, _, err := (&mdns.Client{Timeout: time.Minute}).ExchangeWithConn(query, &mdns.Conn{Conn: conn})
		return err
	}
	l.must(ask())

	l.must(h.kernel.Close())
	l.must(dnsprocess.Stop(dnsSocket(h.cfg))) // the next server has other ports
	l.open(h)
	if err := ask(); err != nil {
		t.Errorf("after a restart: got %v, want an answer", err)
	}
}

// A daemon that has just started does not know the names of overlay networks until it reaches a manager.
func TestOverlayNamesOutlastTheDaemon(t *testing.T) {
	l := newOverlayLab(t, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	client := l.runIn(h, "client", id, "10.1.1.11")
	setAddr := func(addr string) {
		l.change(id, func(o *network.Overlay) {
			o.Names = []network.Name{{Name: "db", Addrs: []netip.Addr{netip.MustParseAddr(addr)}}}
		})
	}
	wantAddr := func(when, addr string) {
		t.Helper()
		if got := resolve(client.Namespace, "udp", "db", mdns.TypeA); got != "NOERROR "+addr {
			t.Errorf("%s: got %q, want %s", when, got, addr)
		}
	}

	setAddr("10.1.1.2")
	l.must(h.kernel.Close())
	wantAddr("while the daemon is down", "10.1.1.2")

	l.open(h)
	wantAddr("before the first Apply", "10.1.1.2")

	setAddr("10.1.1.3")
	wantAddr("after a change", "10.1.1.3")
}
