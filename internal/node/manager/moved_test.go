//go:build !race

// hashicorp/raft reads a peer's address without its lock when it logs a broken pipeline (pipelineSend). If the
// address has just changed, the race detector fails the test.

package manager

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/test/freeport"
)

// A follower and then the leader restart at new addresses and announce them through any manager. Wrong addresses are
// rejected.
func TestAManagerThatMovedIsFound(t *testing.T) {
	m1 := newTestSwarm(t)
	addr := map[string]string{"m2": freeport.Address(t), "m3": freeport.Address(t)}
	ca, _ := store.Get[*cluster.Authority](m1.store.Snapshot(), cluster.SingletonID)
	all := map[string]*testManager{"m1": m1}
	move := func(id string) {
		t.Helper()
		old := all[id]
		old.stop()
		cfg := old.cfg
		cfg.AdvertiseAddr = freeport.Address(t)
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
		"nobody is there":     {"m2", freeport.Address(t)},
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
