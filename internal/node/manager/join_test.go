package manager

import (
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/node/rpc"
)

func TestComesThroughNAT(t *testing.T) {
	const host, router, server = "192.168.1.10", "203.0.113.7", "198.51.100.1"
	for name, tc := range map[string]struct {
		advertised, from, manager string
		want                      bool
	}{
		"at home":                    {"", router, server, true},
		"at home, naming its own":    {host, router, server, true},
		"with forwarded ports":       {router, router, server, false},
		"routed":                     {"", host, server, false},
		"with tunnels in a VPN":      {host, router, "192.168.1.2", false},
		"through a private balancer": {host, "10.0.0.9", server, false},
		"through a forwarder of ssh": {"", "127.0.0.1", server, false},
	} {
		req := &rpc.JoinRequest{AdvertiseAddr: tc.advertised + ":2377", Addrs: []netip.Addr{netip.MustParseAddr(host)}}
		if got := comesThroughNAT(req, tc.from+":40000", netip.MustParseAddr(tc.manager)); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}

	if comesThroughNAT(&rpc.JoinRequest{}, router+":40000", netip.MustParseAddr(server)) {
		t.Error("an older node, which names no addresses, counts as behind NAT")
	}
}
