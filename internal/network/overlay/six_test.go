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
func (l *lab) six() {
	l.t.Helper()
	give := func(s *netns.Namespace, addr string) {
		l.sh(s, "sysctl", "-q", "-w", "net.ipv6.conf.eth0.accept_dad=0", "net.ipv6.conf.eth0.disable_ipv6=0") // addresses are usable at once
		l.sh(s, "ip", "addr", "add", addr+"/64", "dev", "eth0", "nodad")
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
	l.six()
	h := l.hosts[0]
	yes, no := true, false
	dual := l.network(h, apinetwork.CreateRequest{
		Name:       "dual",
		EnableIPv6: &yes,
		IPAM:       &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix("fd10::/64")}}},
	})
	l.network(h, apinetwork.CreateRequest{Name: "six", EnableIPv4: &no, EnableIPv6: &yes})
	l.network(h, apinetwork.CreateRequest{Name: "four"})
	l.network(h, apinetwork.CreateRequest{Name: "inner", EnableIPv6: &yes, Internal: true})
	on := func(id string, ports []engine.PortRequest, networks ...string) *labBox {
		req := at(networks...)
		req.Name, req.Ports = id, ports
		for i := range req.Networks {
			req.Networks[i].Names = []string{id}
		}

		return l.runOn(h, id, req)
	}
	asked := []engine.PortRequest{request("80/tcp", "", 8080), request("80/udp", "", 8080), request("80/tcp", "fd77::1", 8082)}
	a, b, only, four := on("a", asked, "dual"), on("b", nil, "dual"), on("only", []engine.PortRequest{request("80/tcp", "", 8083)}, "six"), on("four", nil, "four")
	i1, i2 := on("i1", nil, "inner"), on("i2", nil, "inner", "four")
	six := func(b *labBox, network string) string {
		n, err := h.k.FindNetwork(network)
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
			{"one network", b.Namespace, "tcp", "[" + six(a, "dual") + "]:80", "a", six(b, "dual")},
			{"one network, IPv4", b.Namespace, "tcp", a.addr.String() + ":80", "a", b.addr.String()},
			{"a network that leads nowhere else", i2.Namespace, "tcp", "[" + six(i1, "inner") + "]:80", "i1", six(i2, "inner")},
			{"another network", only.Namespace, "tcp", "[" + six(a, "dual") + "]:80", "", ""},
			{"into a network that leads nowhere else", a.Namespace, "tcp", "[" + six(i1, "inner") + "]:80", "", ""},
			{"from outside past the ports", l.client, "tcp", "[" + six(a, "dual") + "]:80", "", ""},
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
				who, seen, err := ask(test.from, test.proto, "", test.to)
				if test.who != "" && err != nil { // after an address is deleted, the kernel flushes its connections with a delay
					who, seen, err = ask(test.from, test.proto, "", test.to)
				}

				if test.who == "" && err == nil || test.who != "" && (err != nil || who != test.who || seen.String() != test.seen) {
					t.Errorf("%s: %s: %q saw %s, %v; want %q, %s", when, test.name, who, seen, err, test.who, test.seen)
				}
			})
		}

		if _, _, err := ask(h.Namespace, "tcp", "", "[::1]:8080"); !errors.Is(err, unix.ECONNREFUSED) { // so that localhost is tried on IPv4 next
			t.Errorf("%s: a port at ::1: %v", when, err)
		}

		if out := l.sh(four.Namespace, "ip", "-6", "addr", "show", "dev", "eth0"); out != "" {
			t.Errorf("%s: a network without IPv6 has it: %s", when, out)
		}

		if out := l.sh(a.Namespace, "ip", "-6", "route", "show", "default"); !strings.Contains(out, "via fd10::1") {
			t.Errorf("%s: the way out: %q", when, out)
		}

		if got := resolve(b.Namespace, "udp", "a", mdns.TypeAAAA); got != "NOERROR "+six(a, "dual") {
			t.Errorf("%s: name: %q", when, got)
		}

		reverse, err := mdns.ReverseAddr(six(a, "dual"))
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

	bridge, err := h.k.sandboxes.networks.Find(dual.ID)
	l.must(err)
	for _, damage := range [][]string{
		{"ip", "link", "set", bridge.BridgeName(), "down"}, {"ip", "-6", "addr", "flush", "dev", bridge.BridgeName(), "scope", "global"},
		{"sysctl", "-q", "-w", "net.ipv6.conf.all.forwarding=0"}, {"nft", "delete", "table", "ip6", "shoal"}, {"nft", "flush", "ruleset"},
	} {
		l.sh(h.Namespace, damage...)
		l.must(h.k.Repair(t.Context()))
		check("after "+strings.Join(damage, " "), damage[0] == "nft")
	}

	for _, damage := range [][]string{{"ip", "-6", "addr", "flush", "dev", "eth0", "scope", "global"}, {"ip", "-6", "route", "del", "default"}} {
		l.sh(a.Namespace, damage...)
		l.must(h.k.Repair(t.Context()))
		check("inside after "+strings.Join(damage, " "), false)
	}

	whole := l.dumpHost(h)
	l.must(h.k.Repair(t.Context()))
	if again := l.dumpHost(h); again != whole {
		t.Errorf("a repair of what is right changes it:\n%s\n%s", whole, again)
	}

	l.must(h.k.Close())
	l.open(h)
	check("after a restart", true)

	l.apply(pub{"tcp", 8090, []*labBox{l.run(h, "task", "10.77.0.11")}}) // add a routing mesh
	check("in a swarm", true)
	l.must(h.k.Close())
	l.open(h)
	on("late", []engine.PortRequest{request("80/tcp", "", 8084)}, "dual")
	check("after a restart in a swarm", false)
	if who, _, err := ask(l.client, "tcp", "", "[fd77::1]:8084"); who != "late" {
		t.Errorf("a port from before the first state: %q %v", who, err)
	}
}

// TestBridgeGetsIPv6 enables, renumbers and disables IPv6 on the default bridge while containers run.
func TestBridgeGetsIPv6(t *testing.T) {
	l := newLab(t, 1)
	l.six()
	h := l.hosts[0]
	a, b := l.run(h, "a", "", request("80/tcp", "", 8080)), l.run(h, "b", "")
	again := func(what string, on bool, subnet, want string) {
		t.Helper()
		l.must(h.k.Close())
		h.cfg.IPv6, h.cfg.Subnet6 = on, netip.Prefix{}
		if subnet != "" {
			h.cfg.Subnet6 = netip.MustParsePrefix(subnet)
		}

		l.open(h)
		for _, x := range []*labBox{a, b} {
			out := l.sh(x.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global")
			if strings.Count(out, "/64") != min(1, len(want)) || !strings.Contains(out, want) {
				t.Errorf("%s: %s has %q; want one in %q", what, x.id, out, want)
			}

			if who, _, err := ask(x.Namespace, "tcp", "", a.addr.String()+":80"); err != nil || who != "a" {
				t.Errorf("%s: IPv4: %q %v", what, who, err)
			}
		}
	}
	again("on", true, "", " fd")
	first := l.sh(b.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global")
	again("on again", true, "", " fd")
	if now := l.sh(b.Namespace, "ip", "-6", "-br", "addr", "show", "dev", "eth0", "scope", "global"); now != first {
		t.Errorf("%q, then %q", first, now)
	}

	again("another subnet", true, "fd33::/64", " fd33::")
	late := l.run(h, "late", "", request("80/tcp", "", 8081))
	if who, seen, err := ask(l.client, "tcp", "", "[fd77::1]:8081"); err != nil || who != "late" || seen.String() != client6 {
		t.Errorf("a port: %q %s %v", who, seen, err)
	}

	l.must(h.k.Detach(t.Context(), late.id))
	again("off", false, "", "")
}

// TestHostWithoutIPv6 checks that IPv6 stays disabled on such a host and that the mesh works over IPv4.
func TestHostWithoutIPv6(t *testing.T) {
	l := newLab(t, 2)
	h := l.hosts[0]
	l.must(h.k.Close())
	l.sh(h.Namespace, "sysctl", "-q", "-w", "net.ipv6.conf.all.disable_ipv6=1")
	l.open(h)
	box := l.run(h, "c1", "10.77.0.11")
	l.apply(pub{"tcp", 8080, []*labBox{box}})
	if out := l.sh(h.Namespace, "ip", "-6", "addr"); out != "" || slices.ContainsFunc(h.k.Addrs(), netip.Addr.Is6) {
		t.Errorf("it has IPv6: %s %v", out, h.k.Addrs())
	}

	for _, h := range l.hosts {
		if who, seen, err := ask(l.client, "tcp", "", h.addr+":8080"); err != nil || who != "c1" || seen.String() != clientAddr {
			t.Errorf("through %s: %s sees %s, %v", h.id, who, seen, err)
		}
	}

	l.must(h.k.Repair(t.Context()))
	if len(h.k.changes) > 0 {
		t.Errorf("a repair of what is right does %v", h.k.changes)
	}
}
