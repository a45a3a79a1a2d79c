package node

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestWhereAManagerListensThatMoves(t *testing.T) {
	onHost := func(a netip.Addr) bool {
		return a == netip.MustParseAddr("198.51.100.2") || a == netip.MustParseAddr("203.0.113.1")
	}
	for _, tc := range []struct{ name, listen, to, wantListen, data, wantData string }{
		{"everywhere", "0.0.0.0:2377", "198.51.100.2:2377", "0.0.0.0:2377", "", "invalid IP"},
		{"at its old address", "198.51.100.1:2377", "198.51.100.2:2377",
			"198.51.100.2:2377", "198.51.100.1", "198.51.100.2"},
		{"at an address of its own", "203.0.113.1:4000", "198.51.100.2:2377",
			"203.0.113.1:4000", "203.0.113.1", "203.0.113.1"},
		{"at one that is gone", "203.0.113.9:4000", "198.51.100.2:2377", "198.51.100.2:4000", "", "invalid IP"},
		{"behind another's address", "198.51.100.1:2377", "192.0.2.1:2377", "0.0.0.0:2377", "", "invalid IP"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old := []swarm.Peer{{NodeID: "m1", Addr: "198.51.100.1:2377"}, {NodeID: "m2", Addr: "198.51.100.7:2377"}}
			s := state{
				NodeID:        "m1",
				ListenAddr:    tc.listen,
				AdvertiseAddr: "198.51.100.1:2377",
				Managers:      old,
			}
			if tc.data != "" {
				s.DataPathAddr = netip.MustParseAddr(tc.data)
			}

			s.setAdvertiseAddr(tc.to, onHost)
			if s.ListenAddr != tc.wantListen || s.AdvertiseAddr != tc.to || s.DataPathAddr.String() != tc.wantData ||
				s.Managers[0].Addr != tc.to || s.Managers[1].Addr != "198.51.100.7:2377" ||
				old[0].Addr != "198.51.100.1:2377" {
				t.Errorf("%+v", s)
			}
		})
	}
}
