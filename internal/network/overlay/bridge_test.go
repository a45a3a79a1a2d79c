package overlay

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// TestBridgeSubnetCanBeChosen checks that a restart changes the default bridge's subnet, unless a container is
// attached or the host uses that subnet.
func TestBridgeSubnetCanBeChosen(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	restart := func(what, subnet, want string) {
		t.Helper()
		l.must(h.kernel.Close())
		h.cfg.Subnet = netip.MustParsePrefix(subnet)
		l.open(h)
		out := l.sh(h.Namespace, "ip", "-4", "-br", "addr", "show", "dev", "shoal-gw")
		if strings.Count(out, "/") != 1 || !strings.Contains(out, " "+want) {
			t.Errorf("%s: the bridge has %q, want %s", what, out, want)
		}
	}
	restart("nobody on it", "10.200.0.1/24", "10.200.0.1/24")
	restart("the host's own", "198.18.77.0/24", "172.")
	restart("back", "10.200.0.1/24", "10.200.0.1/24")
	a := l.run(h, "a", "")
	restart("with a container", "10.201.0.1/24", "10.200.0.1/24")
	if server, _, err := query(a.Namespace, "tcp", "", a.addr.String()+":80"); err != nil || server != "a" {
		t.Errorf("the container: %q %v", server, err)
	}

	l.must(h.kernel.Detach(t.Context(), a.id))
	l.sh(a.Namespace, "ip", "link", "del", "eth0") // the test's open namespace would keep it alive
	restart("without it", "10.201.0.1/24", "10.201.0.1/24")
}

// TestRoutedIgnoresGatewayRoutes checks that a VPN's broad routes do not block subnet allocation.
func TestRoutedIgnoresGatewayRoutes(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	before, err := h.kernel.HostPrefixes()
	l.must(err)
	for _, r := range []string{"0.0.0.0/1 via 198.18.77.250", "128.0.0.0/1 via 198.18.77.250",
		"10.0.0.0/8 via 198.18.77.250", "10.60.0.0/16 dev shoal-gw"} {
		l.sh(h.Namespace, append([]string{"ip", "route", "add"}, strings.Fields(r)...)...)
	}

	routed, err := h.kernel.GatewayRoutes()
	l.must(err)
	if len(routed) != 1 || routed[0].String() != "10.0.0.0/8" {
		t.Errorf("got the gateway routes %v, want 10.0.0.0/8", routed)
	}

	after, err := h.kernel.HostPrefixes()
	l.must(err)
	for _, p := range before {
		i := slices.Index(after, p)
		if i < 0 {
			t.Fatalf("%v, before %v", after, before)
		}

		after = slices.Delete(after, i, i+1)
	}

	if len(after) != 1 || after[0].String() != "10.60.0.0/16" {
		t.Errorf("host prefixes from the new routes: %v", after)
	}
}

// TestHostSubnetOverlapsMesh checks that such an overlap is reported.
func TestHostSubnetOverlapsMesh(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.apply()
	found, err := h.kernel.Check(t.Context())
	if err != nil || len(found) > 0 {
		t.Fatal(found, err)
	}

	l.sh(h.Namespace, "ip", "addr", "add", "10.77.0.129/25", "dev", "lo")
	found, err = h.kernel.Check(t.Context())
	if err != nil || len(found) != 1 ||
		!strings.HasPrefix(found[0].What,
			"the host is in 10.77.0.128/25, which overlaps the routing mesh's subnet 10.77.0.0/24") {
		t.Error(found, err)
	}
}
