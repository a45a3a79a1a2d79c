package overlay

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

// TestInterfaces checks custom interface names and sysctls, also after a repair.
func TestATasksWayOutIsNamedLast(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "inner", Internal: true})
	wantNames := func(id, wayOut, inner string) {
		t.Helper()
		req := onNetworks("bridge", "inner")
		req.Networks[0].IsIsolated = true
		sb, err := h.kernel.Attach(t.Context(), id, req)
		l.must(err)
		if got := []string{sb.Endpoints[0].Interface, sb.Endpoints[1].Interface}; got[0] != wayOut || got[1] != inner {
			t.Errorf("%s: got the interfaces %q, want %s and %s", id, got, wayOut, inner)
		}

		ns, err := netns.Open(sb.NetNS)
		l.must(err)
		defer ns.Close()
		if routes := l.sh(ns, "ip", "route", "show", "default"); !strings.Contains(routes, "dev "+wayOut) {
			t.Errorf("%s: got the default route %q, want it on %s", id, routes, wayOut)
		}
	}
	wantNames("new", "eth1", "eth0")

	// A container of 0.7.0 has its way out as eth0, and keeps that under the next daemon.
	l.runOn(h, "old", onNetworks("bridge", "inner"))
	l.must(h.kernel.Close())
	l.open(h)
	wantNames("old", "eth0", "eth1")
}

func TestInterfaces(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	for _, n := range []string{"a", "b", "c"} {
		l.createNetwork(h, apinetwork.CreateRequest{Name: n})
	}

	l.createNetwork(h, apinetwork.CreateRequest{
		Name:    "d",
		Options: map[string]string{"com.docker.network.container_iface_prefix": "wan"},
	})
	wanted := onNetworks("a", "b", "c", "d")
	wanted.Networks[1].Interface = "eth0"
	wanted.Networks[2].Interface = "lan0"
	wanted.Networks[2].Sysctls = map[string]string{"net/ipv4/conf/" + engine.IFNAME + "/log_martians": "1"}
	c := l.runOn(h, "x", wanted)
	check := func(when string) {
		t.Helper()
		out := l.sh(c.Namespace, "ls", "/proc/sys/net/ipv4/conf")
		if strings.Join(strings.Fields(out), " ") != "all default eth0 eth1 lan0 lo wan0" {
			t.Errorf("%s: interfaces %s", when, out)
		}

		if out := l.sh(c.Namespace, "cat", "/proc/sys/net/ipv4/conf/lan0/log_martians"); out != "1\n" {
			t.Errorf("%s: log_martians of lan0 is %q", when, out)
		}
	}
	check("at first")
	l.sh(c.Namespace, "ip", "link", "del", "lan0")
	l.must(h.kernel.repair(t.Context()))
	check("after a repair")

	twice := onNetworks("a", "b")
	twice.Networks[0].Interface, twice.Networks[1].Interface = "lan0", "lan0"
	_, err := h.kernel.Attach(t.Context(), "y", twice)
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "already has an interface lan0") {
		t.Errorf("two interfaces of one name: %v", err)
	}

	unknown := onNetworks("a")
	unknown.Networks[0].Sysctls = map[string]string{"net/ipv4/conf/" + engine.IFNAME + "/nothing": "1"}
	if _, err := h.kernel.Attach(t.Context(), "z", unknown); !errdefs.IsInvalidArgument(err) ||
		!strings.Contains(err.Error(), "sysctl net.ipv4.conf.eth0.nothing=1") {
		t.Errorf("an unknown sysctl: %v", err)
	}

	for _, id := range []string{"x", "y", "z"} {
		l.must(h.kernel.Detach(t.Context(), id))
	}

	for _, n := range []string{"a", "b", "c", "d"} {
		_, err := h.kernel.RemoveNetwork(t.Context(), n)
		l.must(err)
	}
}

// TestLinkLocal checks additional link-local addresses.
func TestLinkLocal(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "own"})
	run := func(id string, addrs ...string) *labContainer {
		req := onNetworks("own")
		for _, s := range addrs {
			req.Networks[0].LinkLocal = append(req.Networks[0].LinkLocal, netip.MustParseAddr(s))
		}

		return l.runOn(h, id, req)
	}
	a, b := run("a", "169.254.34.68", "fe80::68"), run("b", "169.254.34.69", "fe80::69")
	check := func(when string) {
		t.Helper()
		for _, to := range []string{"169.254.34.68:80", "[fe80::68%eth0]:80", a.addr.String() + ":80"} {
			if id, _, err := query(b.Namespace, "tcp", "", to); id != "a" {
				t.Errorf("%s: %s: %q, %v", when, to, id, err)
			}
		}

		if _, seen, err := query(b.Namespace, "tcp", "", a.addr.String()+":80"); seen != b.addr {
			t.Errorf("%s: it is seen as %s, %v", when, seen, err)
		}
	}
	check("at first")
	l.sh(a.Namespace, "ip", "addr", "del", "169.254.34.68/16", "dev", "eth0")
	l.sh(a.Namespace, "ip", "addr", "del", "fe80::68/64", "dev", "eth0")
	l.must(h.kernel.repair(t.Context()))
	check("after a repair")
}
