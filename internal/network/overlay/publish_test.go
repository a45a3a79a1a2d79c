package overlay

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

func portRequest(port string, ip string, host uint16) engine.PortRequest {
	r := engine.PortRequest{Port: apinetwork.MustParsePort(port), First: host, Last: host}
	if ip != "" {
		r.HostIP = netip.MustParseAddr(ip)
	}
	return r
}

// TestPublish checks a plain container's ports from every source, with and without a swarm, across a restart and a
// repair.
func TestPublish(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	other := l.run(h, "other", "")
	ports := []engine.PortRequest{
		portRequest("80/tcp", "", 8080),
		portRequest("80/udp", "", 8080),
		portRequest("80/tcp", "127.0.0.1", 8081),
		portRequest("80/tcp", h.addr, 8082),
	}
	c := l.run(h, "c", "", ports...)
	client, own, gw := netip.MustParseAddr(clientAddr), netip.MustParseAddr(h.addr), firstAddr(h.kernel.bridgeSubnet)
	check := func(when string) {
		t.Helper()
		for _, test := range []struct {
			name      string
			from      *netns.Namespace
			proto, to string
			seen      netip.Addr // zero if the connection must fail
		}{
			{"outside", l.client, "tcp", h.addr + ":8080", client},
			{"outside, UDP", l.client, "udp", h.addr + ":8080", client},
			{"outside, one address", l.client, "tcp", h.addr + ":8082", client},
			{"outside, loopback's", l.client, "tcp", h.addr + ":8081", netip.Addr{}},
			{"host, own address", h.Namespace, "tcp", h.addr + ":8080", own},
			{"host, loopback", h.Namespace, "tcp", "127.0.0.1:8080", gw},
			{"host, loopback, UDP", h.Namespace, "udp", "127.0.0.1:8080", gw},
			{"host, loopback's", h.Namespace, "tcp", "127.0.0.1:8081", gw},
			{"host, not at loopback", h.Namespace, "tcp", "127.0.0.1:8082", netip.Addr{}},
			{"another container", other.Namespace, "tcp", h.addr + ":8080", gw},
			{"another container, by the gateway", other.Namespace, "tcp", gw.String() + ":8080", gw},
			{"another container, UDP", other.Namespace, "udp", h.addr + ":8080", gw},
			{"itself", c.Namespace, "tcp", h.addr + ":8080", gw},
		} {
			id, seen, err := query(test.from, test.proto, "", test.to)
			if !test.seen.IsValid() {
				if err == nil {
					t.Errorf("%s: %s: reached %s", when, test.name, id)
				}
			} else if err != nil || id != "c" || seen != test.seen {
				t.Errorf("%s: %s: %q saw %s, %v; want %s", when, test.name, id, seen, err, test.seen)
			}
		}
	}
	check("outside a swarm")

	l.sh(h.Namespace, "nft", "flush map ip shoal published")
	l.must(h.kernel.repair(t.Context()))
	check("after a repair")

	l.must(h.kernel.Close())
	l.open(h)
	again, err := h.kernel.Attach(t.Context(), "c", engine.Attachment{Ports: ports})
	if err != nil || len(again.Ports) != len(ports) {
		t.Errorf("attached again: %+v, %v", again, err)
	}

	check("after a restart")

	task := l.run(h, "task", "10.77.0.11")
	l.apply(meshPort{"tcp", 8090, []*labContainer{task}})
	check("in a swarm")
	if id, _, err := query(l.client, "tcp", "", h.addr+":8090"); err != nil || id != "task" {
		t.Errorf("the swarm's port: %q, %v", id, err)
	}

	l.must(h.kernel.Close())
	l.open(h) // the old mesh stays until the first Apply
	late := l.run(h, "late", "", portRequest("80/tcp", "", 8083))
	check("in a swarm, after a restart")
	for port, want := range map[string]string{":8083": "late", ":8090": "task"} {
		if id, _, err := query(l.client, "tcp", "", h.addr+port); err != nil || id != want {
			t.Errorf("%s: %q, %v", port, id, err)
		}
	}

	l.apply(meshPort{"tcp", 8090, []*labContainer{task}})
	l.must(h.kernel.Detach(t.Context(), late.id))
	check("after another one went")
	l.must(h.kernel.Detach(t.Context(), "c"))
	for _, proto := range []string{"tcp", "udp"} {
		if id, _, err := query(l.client, proto, "", h.addr+":8080"); err == nil {
			t.Errorf("%s: %s responds on a released port", proto, id)
		}
	}
}

// TestPublishBesideProcesses checks that a port in use on the host is rejected with the name of its process.
func TestPublishBesideProcesses(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	var tcp net.Listener
	var udp net.PacketConn
	l.must(h.Do(func() (err error) {
		tcp, err = net.Listen("tcp4", "127.0.0.1:9000")
		if err != nil {
			return err
		}

		udp, err = net.ListenPacket("udp4", ":9001")
		return err
	}))
	for _, test := range []struct {
		r     engine.PortRequest
		words string
	}{
		{portRequest("80/tcp", "", 9000),
			"failed to bind host port for 0.0.0.0:9000:80/tcp: address already in use: process overlay.test"},
		{portRequest("53/udp", "", 9001),
			"failed to bind host port for 0.0.0.0:9001:53/udp: address already in use: process overlay.test"},
		{portRequest("80/tcp", "192.0.2.1", 9002),
			"failed to bind host port for 192.0.2.1:9002:80/tcp: cannot assign requested address"},
	} {
		_, err := h.kernel.Attach(t.Context(), "c", engine.Attachment{Ports: []engine.PortRequest{test.r}})
		if !errdefs.IsConflict(err) || !strings.Contains(err.Error(), test.words) {
			t.Errorf("%v; want %q", err, test.words)
		}

		l.must(h.kernel.Detach(t.Context(), "c"))
	}

	// The routing mesh takes such ports regardless, and Check reports the conflict.
	web := l.run(h, "web", "10.77.0.11")
	l.apply(meshPort{"tcp", 9000, []*labContainer{web}}, meshPort{"tcp", 9002, []*labContainer{web}},
		meshPort{"udp", 9001, []*labContainer{web}})
	found, err := h.kernel.Check(t.Context())
	l.must(err)
	if len(found) != 2 || !strings.HasPrefix(found[0].What, "process overlay.test (") ||
		!strings.HasSuffix(found[0].What,
			" listens on port 9000/tcp, which a service publishes on every node: connections go to the service") {
		t.Errorf("%v", found)
	}

	l.apply()
	l.must(tcp.Close())
	l.must(udp.Close())
	l.run(h, "c", "", portRequest("80/tcp", "", 9000), portRequest("80/udp", "", 9001))
	if id, _, err := query(l.client, "tcp", "", h.addr+":9000"); err != nil || id != "c" {
		t.Errorf("%q, %v", id, err)
	}
}

// firstAddr returns the first host address of subnet, which is the default gateway.
func firstAddr(subnet netip.Prefix) netip.Addr { return subnet.Addr().Next() }
