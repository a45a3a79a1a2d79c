package overlay

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	mdns "github.com/miekg/dns"
	apinetwork "github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

// client6 is the client's IPv6 address; see enableIPv6.
const client6 = "fd77::250"

// enableIPv6 adds IPv6 to the wire. Host N gets fd77::N.
func (l *lab) enableIPv6() {
	l.t.Helper()
	give := func(ns *netns.Namespace, addr string) {
		l.sh(ns, "sysctl", "-q", "-w", "net.ipv6.conf.eth0.accept_dad=0", "net.ipv6.conf.eth0.disable_ipv6=0") // addresses are usable at once
		l.sh(ns, "ip", "addr", "add", addr+"/64", "dev", "eth0", "nodad")
	}
	give(l.client, client6)
	for _, h := range l.hosts {
		give(h.Namespace, h.addr6())
	}
}

// addr6 returns the host's IPv6 address on the wire.
func (h *labHost) addr6() string { return "fd77::" + strings.TrimPrefix(h.id, "n") }

// TestTwoFamilies checks connectivity on dual-stack, IPv6-only and IPv4-only local networks, across repairs and a
// restart.
func TestTwoFamilies(t *testing.T) {
	l := newLab(t, 1)
	l.enableIPv6()
	h := l.hosts[0]
	yes, no := true, false
	dual := l.createNetwork(h, apinetwork.CreateRequest{
		Name:       "dual",
		EnableIPv6: &yes,
		IPAM:       &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix("fd10::/64")}}},
	})
	l.createNetwork(h, apinetwork.CreateRequest{Name: "six", EnableIPv4: &no, EnableIPv6: &yes})
	l.createNetwork(h, apinetwork.CreateRequest{Name: "four"})
	l.createNetwork(h, apinetwork.CreateRequest{Name: "inner", EnableIPv6: &yes, Internal: true})
	run := func(id string, ports []engine.PortRequest, networks ...string) *labContainer {
		req := onNetworks(networks...)
		req.Name, req.Ports = id, ports
		for i := range req.Networks {
			req.Networks[i].Names = []string{id}
		}

		return l.runOn(h, id, req)
	}
	asked := []engine.PortRequest{portRequest("80/tcp", "", 8080), portRequest("80/udp", "", 8080),
		portRequest("80/tcp", "fd77::1", 8082)}
	a, b := run("a", asked, "dual"), run("b", nil, "dual")
	only := run("only", []engine.PortRequest{portRequest("80/tcp", "", 8083)}, "six")
	four := run("four", nil, "four")
	i1, i2 := run("i1", nil, "inner"), run("i2", nil, "inner", "four")
	addr6 := func(b *labContainer, network string) string {
		n, err := h.kernel.FindNetwork(network)
		l.must(err)
		return n.Containers[b.id].IPv6Address.Addr().String()
	}
	check := func(when string, strict bool) { // strict adds the blocked paths, which are slow to test
		t.Helper()
		var all sync.WaitGroup
		defer all.Wait()
		for _, test := range []struct {
			name      string
			from      *netns.Namespace
			proto, to string
			who, seen string // "" if the connection must fail
		}{
			{"one network", b.Namespace, "tcp", "[" + addr6(a, "dual") + "]:80", "a", addr6(b, "dual")},
			{"one network, IPv4", b.Namespace, "tcp", a.addr.String() + ":80", "a", b.addr.String()},
			{"a network that leads nowhere else", i2.Namespace, "tcp",
				"[" + addr6(i1, "inner") + "]:80", "i1", addr6(i2, "inner")},
			{"another network", only.Namespace, "tcp", "[" + addr6(a, "dual") + "]:80", "", ""},
			{"into a network that leads nowhere else", a.Namespace, "tcp", "[" + addr6(i1, "inner") + "]:80", "", ""},
			{"from outside past the ports", l.client, "tcp", "[" + addr6(a, "dual") + "]:80", "", ""},
			{"a port, outside", l.client, "tcp", "[fd77::1]:8080", "a", client6},
			{"a port, outside, IPv4", l.client, "tcp", h.addr + ":8080", "a", clientAddr},
			{"a port, outside, UDP", l.client, "udp", "[fd77::1]:8080", "a", client6},
			{"a port of one address", l.client, "tcp", "[fd77::1]:8082", "a", client6},
			{"a port of one address, IPv4", l.client, "tcp", h.addr + ":8082", "", ""},
			{"a port, IPv6 only", l.client, "tcp", "[fd77::1]:8083", "only", client6},
			{"a port, from the host", h.Namespace, "tcp", "[fd77::1]:8080", "a", "fd77::1"},
			{"a port, from a container of its network", b.Namespace, "tcp", "[fd77::1]:8080", "a", "fd10::1"},
			{"a port, from another network", only.Namespace, "tcp", "[fd77::1]:8080", "a", "fd10::1"},
			{"a port, from itself", a.Namespace, "tcp", "[fd77::1]:8080", "a", "fd10::1"},
		} {
			if test.who == "" && !strict {
				continue
			}

			all.Go(func() {
				server, seen, err := query(test.from, test.proto, "", test.to)
				if test.who != "" && err != nil { // after an address is deleted, the kernel flushes its connections with a delay
					server, seen, err = query(test.from, test.proto, "", test.to)
				}

				if test.who == "" && err == nil ||
					test.who != "" && (err != nil || server != test.who || seen.String() != test.seen) {
					t.Errorf("%s: %s: %q saw %s, %v; want %q, %s",
						when, test.name, server, seen, err, test.who, test.seen)
				}
			})
		}

		if _, _, err := query(h.Namespace, "tcp", "", "[::1]:8080"); !errors.Is(err, unix.ECONNREFUSED) { // so that localhost is tried on IPv4 next
			t.Errorf("%s: a port at ::1: %v", when, err)
		}

		if out := l.sh(four.Namespace, "ip", "-6", "addr", "show", "dev", "eth0"); out != "" {
			t.Errorf("%s: a network without IPv6 has it: %s", when, out)
		}

		if out := l.sh(a.Namespace, "ip", "-6", "route", "show", "default"); !strings.Contains(out, "via fd10::1") {
			t.Errorf("%s: the way out: %q", when, out)
		}

		if got := resolve(b.Namespace, "udp", "a", mdns.TypeAAAA); got != "NOERROR "+addr6(a, "dual") {
			t.Errorf("%s: name: %q", when, got)
		}

		reverse, err := mdns.ReverseAddr(addr6(a, "dual"))
		l.must(err)
		if got := resolve(b.Namespace, "udp", reverse, mdns.TypePTR); got != "NOERROR a.dual." {
			t.Errorf("%s: reverse: %q", when, got)
		}
	}
	check("at first", true)

	// Outbound traffic is masqueraded.
	var outside net.Listener
	l.must(l.client.Do(func() (err error) {
		outside, err = net.Listen("tcp6", "[::]:81")
		return err
	}))
	defer outside.Close()
	seen := make(chan string, 1)
	go func() {
		c, err := outside.Accept()
		if err != nil {
			seen <- err.Error()
			return
		}
		defer c.Close()

		seen <- c.RemoteAddr().(*net.TCPAddr).IP.String()
	}()
	c, err := dial(a.Namespace, "tcp", "", "["+client6+"]:81")
	l.must(err)
	defer c.Close()
	if got := <-seen; got != "fd77::1" {
		t.Errorf("outside sees %s", got)
	}

	bridge, err := h.kernel.sandboxes.networks.Find(dual.ID)
	l.must(err)
	for _, damage := range [][]string{
		{"ip", "link", "set", bridge.BridgeName(), "down"},
		{"ip", "-6", "addr", "flush", "dev", bridge.BridgeName(), "scope", "global"},
		{"sysctl", "-q", "-w", "net.ipv6.conf.all.forwarding=0"},
		{"nft", "delete", "table", "ip6", "shoal"}, {"nft", "flush", "ruleset"},
	} {
		l.sh(h.Namespace, damage...)
		l.must(h.kernel.repair(t.Context()))
		check("after "+strings.Join(damage, " "), damage[0] == "nft")
	}

	for _, damage := range [][]string{{"ip", "-6", "addr", "flush", "dev", "eth0", "scope", "global"},
		{"ip", "-6", "route", "del", "default"}} {
		l.sh(a.Namespace, damage...)
		l.must(h.kernel.repair(t.Context()))
		check("inside after "+strings.Join(damage, " "), false)
	}

	whole := l.dumpHost(h)
	l.must(h.kernel.repair(t.Context()))
	if again := l.dumpHost(h); again != whole {
		t.Errorf("a reconcile without drift changed the state:\n%s\n%s", whole, again)
	}

	l.must(h.kernel.Close())
	l.open(h)
	check("after a restart", true)

	l.apply(meshPort{"tcp", 8090, []*labContainer{l.run(h, "task", "10.77.0.11")}}) // add a routing mesh
	check("in a swarm", true)
	l.must(h.kernel.Close())
	l.open(h)
	run("late", []engine.PortRequest{portRequest("80/tcp", "", 8084)}, "dual")
	check("after a restart in a swarm", false)
	if server, _, err := query(l.client, "tcp", "", "[fd77::1]:8084"); server != "late" {
		t.Errorf("port published before the first Apply: %q %v", server, err)
	}
}

// TestBridgeGetsIPv6 enables, renumbers and disables IPv6 on the default bridge while containers run.
func TestBridgeGetsIPv6(t *testing.T) {
	l := newLab(t, 1)
	l.enableIPv6()
	h := l.hosts[0]
	a, ctr := l.run(h, "a", "", portRequest("80/tcp", "", 8080)), l.run(h, "b", "")
	restart := func(what string, on bool, subnet, want string) {
		t.Helper()
		l.must(h.kernel.Close())
		h.cfg.IPv6, h.cfg.Subnet6 = on, netip.Prefix{}
		if subnet != "" {
			h.cfg.Subnet6 = netip.MustParsePrefix(subnet)
		}

		l.open(h)
		for _, ctr := range []*labContainer{a, ctr} {
			out := l.sh(ctr.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global")
			if strings.Count(out, "/64") != min(1, len(want)) || !strings.Contains(out, want) {
				t.Errorf("%s: %s has %q; want one in %q", what, ctr.id, out, want)
			}

			if server, _, err := query(ctr.Namespace, "tcp", "", a.addr.String()+":80"); err != nil || server != "a" {
				t.Errorf("%s: IPv4: %q %v", what, server, err)
			}
		}
	}
	restart("on", true, "", " fd")
	first := l.sh(ctr.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global")
	restart("on again", true, "", " fd")
	if now := l.sh(ctr.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global"); now != first {
		t.Errorf("%q, then %q", first, now)
	}

	restart("another subnet", true, "fd33::/64", " fd33::")
	late := l.run(h, "late", "", portRequest("80/tcp", "", 8081))
	server, seen, err := query(l.client, "tcp", "", "[fd77::1]:8081")
	if err != nil || server != "late" || seen.String() != client6 {
		t.Errorf("a port: %q %s %v", server, seen, err)
	}

	l.must(h.kernel.Detach(t.Context(), late.id))
	restart("off", false, "", "")
}

// TestHostWithoutIPv6 checks that IPv6 stays disabled on such a host and that the mesh works over IPv4.
func TestHostWithoutIPv6(t *testing.T) {
	l := newLab(t, 2)
	h := l.hosts[0]
	l.must(h.kernel.Close())
	l.sh(h.Namespace, "sysctl", "-q", "-w", "net.ipv6.conf.all.disable_ipv6=1")
	l.open(h)
	ctr := l.run(h, "c1", "10.77.0.11")
	l.apply(meshPort{"tcp", 8080, []*labContainer{ctr}})
	out := l.sh(h.Namespace, "ip", "-6", "addr")
	if out != "" || slices.ContainsFunc(h.kernel.Addrs(), netip.Addr.Is6) {
		t.Errorf("it has IPv6: %s %v", out, h.kernel.Addrs())
	}

	for _, h := range l.hosts {
		server, seen, err := query(l.client, "tcp", "", h.addr+":8080")
		if err != nil || server != "c1" || seen.String() != clientAddr {
			t.Errorf("through %s: %s sees %s, %v", h.id, server, seen, err)
		}
	}

	l.must(h.kernel.repair(t.Context()))
	if len(h.kernel.changes) > 0 {
		t.Errorf("a reconcile without drift changed %v", h.kernel.changes)
	}
}
