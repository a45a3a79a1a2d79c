package overlay

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// TestMacvlan checks that macvlan containers are reachable at their own addresses on the host's link.
func TestMacvlan(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	lan := apinetwork.CreateRequest{
		Name:    "lan",
		Driver:  "macvlan",
		Options: map[string]string{"parent": "eth0"},
		IPAM: &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{
			Subnet:  netip.MustParsePrefix("198.18.77.0/24"),
			IPRange: netip.MustParsePrefix("198.18.77.128/26"),
			Gateway: netip.MustParseAddr(clientAddr),
		}}},
	}
	nowhere := lan
	nowhere.Options = map[string]string{"parent": "eth7"}
	if _, err := h.kernel.CreateNetwork(t.Context(), nowhere); !errdefs.IsInvalidArgument(err) ||
		!strings.Contains(err.Error(), "the host has no interface eth7") {
		t.Errorf("on an interface that is not there: %v", err)
	}

	l.createNetwork(h, lan)
	l.createNetwork(h, apinetwork.CreateRequest{Name: "own"})
	a, b := l.runOn(h, "a", onNetworks("lan")), l.runOn(h, "b", onNetworks("lan", "own"))
	published := onNetworks("lan")
	published.Ports = []engine.PortRequest{portRequest("80/tcp", "", 8080)}
	if sb, err := h.kernel.Attach(t.Context(), "a", published); err != nil || len(sb.Ports) > 0 {
		t.Errorf("an unreachable port was published: %+v, %v", sb.Ports, err)
	}

	check := func(when string) {
		t.Helper()
		for _, c := range []*labContainer{a, b} {
			if id, seen, err := query(l.client, "tcp", "", c.addr.String()+":80"); err != nil || id != c.id || seen.String() != clientAddr {
				t.Errorf("%s: the outside asks %s: %q %s %v", when, c.id, id, seen, err)
			}
		}

		if id, seen, err := query(a.Namespace, "tcp", "", b.addr.String()+":80"); err != nil || id != "b" || seen != a.addr {
			t.Errorf("%s: a asks b: %q %s %v", when, id, seen, err)
		}

		out := l.sh(a.Namespace, "ip", "route", "show", "default")
		if !strings.Contains(out, "via "+clientAddr+" dev eth0") {
			t.Errorf("%s: the way out is %q", when, out)
		}
	}
	check("at first")
	l.sh(a.Namespace, "ip", "link", "del", "eth0")
	l.must(h.kernel.repair(t.Context()))
	check("after a repair")
	l.must(h.kernel.Close())
	l.open(h)
	check("after a restart")
	if _, err := h.kernel.Attach(t.Context(), "b", onNetworks("own")); err != nil {
		t.Error(err)
	}

	if out := l.sh(b.Namespace, "ip", "-o", "link"); strings.Contains(out, "eth0") || !strings.Contains(out, "eth1") {
		t.Errorf("after it was disconnected: %s", out)
	}

	for _, id := range []string{"a", "b"} {
		l.must(h.kernel.Detach(t.Context(), id))
	}

	_, err := h.kernel.RemoveNetwork(t.Context(), "lan")
	l.must(err)
}

// TestParentsThatAreMade needs the dummy, VLAN and ipvlan drivers, which minimal kernels lack; see "make debian".
func TestParentsThatAreMade(t *testing.T) {
	for name, test := range map[string]struct {
		driver  string
		options map[string]string
		parent  string // name prefix of the created parent, or ""
		out     bool   // reachable from the external client
	}{
		"macvlan on nothing": {"macvlan", nil, "dm-", false},
		"ipvlan on nothing":  {"ipvlan", nil, "di-", false},
		"macvlan on a VLAN":  {"macvlan", map[string]string{"parent": "eth0.10"}, "eth0.10", true},
		"ipvlan on a VLAN":   {"ipvlan", map[string]string{"parent": "eth0.10"}, "eth0.10", true},
		"ipvlan l2":          {"ipvlan", map[string]string{"parent": "eth0"}, "", true},
		"ipvlan l3":          {"ipvlan", map[string]string{"parent": "eth0", "ipvlan_mode": "l3"}, "", true},
		"ipvlan l3s":         {"ipvlan", map[string]string{"parent": "eth0", "ipvlan_mode": "l3s"}, "", true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, 1)
			h := l.hosts[0]
			client := netip.MustParseAddr("10.99.0.254")
			r := apinetwork.CreateRequest{
				Name:    "lan",
				Driver:  test.driver,
				Options: test.options,
				IPAM: &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{
					Subnet: netip.MustParsePrefix("10.99.0.0/24"), Gateway: client,
				}}},
			}
			made := func() string { return l.sh(h.Namespace, "ip", "-br", "link") }
			if _, err := h.kernel.CreateNetwork(t.Context(), r); errors.Is(err, unix.EOPNOTSUPP) {
				if now := made(); test.parent != "" && strings.Contains(now, test.parent) {
					t.Errorf("a refused network leaves %s", now)
				}

				t.Skip("not with this kernel:", err)
			} else if err != nil {
				t.Fatal(err)
			}

			if test.out && test.parent != "" {
				l.sh(l.client, "ip", "link", "add", "link", "eth0", "name", "vlan", "type", "vlan", "id", "10")
				l.sh(l.client, "ip", "link", "set", "vlan", "up")
				l.sh(l.client, "ip", "addr", "add", client.String()+"/24", "dev", "vlan")
			} else if strings.HasPrefix(test.options["ipvlan_mode"], "l3") { // L3 modes have no ARP
				l.sh(l.client, "ip", "route", "add", "10.99.0.0/24", "via", h.addr)
			} else if test.out {
				l.sh(l.client, "ip", "addr", "add", client.String()+"/24", "dev", "eth0")
			}

			if _, err := h.kernel.Attach(t.Context(), "a", onNetworks("lan")); errors.Is(err, unix.EOPNOTSUPP) {
				t.Skip("not with this kernel:", err)
			}

			a, b := l.runOn(h, "a", onNetworks("lan")), l.runOn(h, "b", onNetworks("lan"))
			check := func(when string) {
				t.Helper()
				id, seen, err := query(a.Namespace, "tcp", "", b.addr.String()+":80")
				if err != nil || id != "b" || seen != a.addr {
					t.Errorf("%s: a asks b: %q %s %v", when, id, seen, err)
				}

				if !test.out {
					if way := l.sh(a.Namespace, "ip", "route", "show", "default"); way != "" {
						t.Errorf("%s: unexpected default route: %s", when, way)
					}

					return
				}

				if id, _, err := query(l.client, "tcp", "", a.addr.String()+":80"); err != nil || id != "a" {
					t.Errorf("%s: the outside asks a: %q %v", when, id, err)
				}
			}
			check("at first")
			if test.parent != "" {
				for line := range strings.Lines(made()) {
					if own, _, _ := strings.Cut(strings.Fields(line)[0], "@"); strings.HasPrefix(own, test.parent) {
						l.sh(h.Namespace, "ip", "link", "del", own)
					}
				}

				l.must(h.kernel.repair(t.Context()))
				check("after a repair")
			}

			for _, id := range []string{"a", "b"} {
				l.must(h.kernel.Detach(t.Context(), id))
			}

			_, err := h.kernel.RemoveNetwork(t.Context(), "lan")
			l.must(err)
			if now := made(); test.parent != "" && strings.Contains(now, test.parent) {
				t.Errorf("left behind: %s", now)
			}
		})
	}
}
