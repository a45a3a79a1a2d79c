package manager

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// An existing manager starts even if the host has lost its listen address. A new one does not.
func TestAManagerWhoseListenAddressIsGoneComesUp(t *testing.T) {
	m := newTestSwarm(t)
	m.stop()
	cfg := m.cfg
	cfg.ListenAddr = "198.51.100.99:0"
	again := startManager(t, cfg)
	if host, _, _ := net.SplitHostPort(again.server.Addr().String()); host != "127.0.0.1" {
		t.Errorf("it listens on %s", again.server.Addr())
	}

	if err := again.waitElected(t.Context()); err != nil {
		t.Fatal(err)
	}

	cfg.Dir = t.TempDir()
	if _, err := Open(cfg); err == nil {
		t.Error("a new manager listens on an address that is not the host's")
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := again.syncAddress(ctx); err != nil {
		t.Error(err)
	}
}

func TestNodesOfTheRarerFamilyGetAWarning(t *testing.T) {
	s := store.New()
	store.NewLocal(s)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for name, addr := range map[string]string{"a": "192.0.2.1", "b": "2001:db8::2", "c": "2001:db8::3"} {
			n := &cluster.Node{DataPathAddr: netip.MustParseAddr(addr)}
			n.ID, n.Description.Hostname = name, name
			tx.Write(store.Create(n))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	got := AddressWarnings(s.Snapshot())
	if len(got) != 1 || !strings.HasPrefix(got[0], "node a tunnels from 192.0.2.1, but other nodes use IPv6") {
		t.Errorf("%q", got)
	}
}

func TestAddressWarnings(t *testing.T) {
	own := []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	for _, tt := range []struct {
		reported            []netip.Addr
		advertise, dataPath string
		want                int
	}{
		{own, "192.0.2.1:2377", "192.0.2.1", 0},
		{own, "127.0.0.1:2377", "127.0.0.1", 0},
		{own, "192.0.2.9:2377", "192.0.2.9", 1},
		{own, "192.0.2.9:2377", "192.0.2.1", 1},
		{own, "[2001:db8::9]:2377", "2001:db8::8", 2},
		{nil, "192.0.2.9:2377", "192.0.2.9", 0},
	} {
		n := &cluster.Node{Addrs: tt.reported, DataPathAddr: netip.MustParseAddr(tt.dataPath)}
		n.ID = "a"
		n.ManagerStatus = &swarm.ManagerStatus{Addr: tt.advertise}

		s := store.New()
		store.NewLocal(s)
		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(n)); return nil })
		if err != nil {
			t.Fatal(err)
		}

		if got := AddressWarnings(s.Snapshot()); len(got) != tt.want {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}
