package manager

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/rpc"
)

// A follower and then the leader restart at new addresses and announce them through any manager. Wrong addresses are
// rejected.
func TestAManagerThatMovedIsFound(t *testing.T) {
	m1 := newTestSwarm(t)
	addr := map[string]string{"m2": freeAddr(t, "127.0.0.1"), "m3": freeAddr(t, "127.0.0.1")}
	ca, _ := store.Get[*cluster.Authority](m1.store.Snapshot(), cluster.SingletonID)
	all := map[string]*testManager{"m1": m1}
	move := func(id string) {
		t.Helper()
		old := all[id]
		old.stop()
		cfg := old.cfg
		cfg.AdvertiseAddr = freeAddr(t, "127.0.0.1")
		cfg.ListenAddr = cfg.AdvertiseAddr
		now := startManager(t, cfg)
		all[id] = now
		go func() { _ = now.syncAddress(t.Context()) }()
		if err := now.WaitAddressKnown(t.Context()); err != nil {
			t.Fatalf("%s: %v", id, err)
		}

		for other, m := range all {
			waitUntil(t, other+" looks for "+id+" at its new address", func() bool {
				for _, p := range m.Managers() {
					if p.NodeID == id && p.Addr == cfg.AdvertiseAddr {
						n, ok := store.Get[*cluster.Node](m.store.Snapshot(), id)
						return ok && n.ManagerStatus != nil && n.ManagerStatus.Addr == cfg.AdvertiseAddr &&
							n.Status.Addr == "127.0.0.1"
					}
				}

				return false
			})
		}
	}
	move("m1") // the sole manager
	m1 = all["m1"]
	for _, id := range []string{"m2", "m3"} {
		all[id] = startManager(t, newConfig(t, ca, id, addr[id]))
		if id == "m3" {
			n, err := newNodeRecord(id, swarm.NodeRoleManager, &rpc.JoinRequest{AdvertiseAddr: addr[id]})
			if err != nil {
				t.Fatal(err)
			}

			if _, err := m1.store.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(n)); return nil }); err != nil {
				t.Fatal(err)
			}
		}

		if err := m1.raft.AddVoter(t.Context(), id, addr[id]); err != nil {
			t.Fatal(err)
		}
	}

	for name, bad := range map[string]addressRequest{
		"nobody is there":     {"m2", freeAddr(t, "127.0.0.1")},
		"another is there":    {"m2", addr["m3"]},
		"no address":          {"m2", "host.example:2377"},
		"an address, no port": {"m2", "127.0.0.1"},
	} {
		if err := m1.setAddress(t.Context(), bad); err == nil || !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s: %v", name, err)
		}
	}

	err := m1.raft.SetAddress(t.Context(), "m2", addr["m3"])
	if err == nil || !strings.Contains(err.Error(), "belongs to manager m3") {
		t.Errorf("an address that is taken: %v", err)
	}

	if err := m1.raft.SetAddress(t.Context(), "m9", "127.0.0.1:1"); !errdefs.IsNotFound(err) {
		t.Errorf("unknown manager: %v", err)
	}

	move("m3") // a follower
	for id, m := range all {
		if m.raft.IsLeader() {
			move(id)
			break
		}
	}

	waitUntil(t, "the swarm takes changes", func() bool {
		for _, m := range all {
			if m.raft.IsLeader() {
				return m.setManagerStatus(t.Context(), "w1", nil) == nil && m.readBarrier(t.Context()) == nil
			}
		}

		return false
	})
}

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
