package manager

import (
	"io"
	"net"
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

func TestCanCallBack(t *testing.T) {
	for answer, want := range map[string]bool{"word": true, "words": false, "a router": false, "": false} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })

		go func() {
			if conn, err := l.Accept(); err == nil {
				_, _ = io.WriteString(conn, answer)
				conn.Close()
			}
		}()

		callback := rpc.Callback{Ports: [2]uint16{0, netip.MustParseAddrPort(l.Addr().String()).Port()}, Word: "word"}
		req := &rpc.JoinRequest{AdvertiseAddr: "127.0.0.1:2377", Callback: callback}
		if got := canCallBack(t.Context(), req); got != want {
			t.Errorf("answer %q: got %v, want %v", answer, got, want)
		}
	}
}
