package manager

import (
	"bytes"
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/test/freeport"
)

// testManager is a manager that runs only its port and Raft, so that tests drive everything else.
type testManager struct {
	*Manager
	stop func()
}

// newConfig returns the configuration of a manager of swarm "sw" with an empty directory.
func newConfig(t *testing.T, ca *cluster.Authority, nodeID, addr string) Config {
	t.Helper()
	return Config{
		Dir:           t.TempDir(),
		SwarmID:       "sw",
		NodeID:        nodeID,
		Identity:      pki.NewHolder(newManagerIdentity(t, ca, "sw", nodeID)),
		ListenAddr:    addr,
		AdvertiseAddr: addr,
		DataPathPort:  4789,
		RaftKey:       bytes.Repeat([]byte{1}, 32),
		Control:       control.New(nil),
		Log:           slog.New(slog.DiscardHandler),
	}
}

// startManager runs a manager until stop is called or the test ends.
func startManager(t *testing.T, cfg Config) *testManager {
	t.Helper()
	m, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)

		var server sync.WaitGroup
		defer server.Wait()

		server.Go(func() { _ = m.server.Run(ctx) })
		_ = m.raft.Run(ctx)
		m.peers.close()
	}()

	tm := &testManager{m, func() { cancel(); <-done }}
	t.Cleanup(tm.stop)
	return tm
}

// newTestSwarm creates a swarm with one running manager, m1, and records of a manager m2 and a worker w1.
func newTestSwarm(t *testing.T) *testManager {
	t.Helper()
	return newTestSwarmAt(t, "127.0.0.1:0")
}

// newTestSwarmAt also sets the listen address. With port 0, other managers cannot dial m1.
func newTestSwarmAt(t *testing.T, listen string) *testManager {
	t.Helper()
	ca, err := pki.NewAuthority(time.Now().Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	cfg := newConfig(t, ca, "m1", listen)
	if strings.HasSuffix(listen, ":0") {
		cfg.AdvertiseAddr = freeport.Address(t)
	}

	m := startManager(t, cfg)
	if err := m.Bootstrap(t.Context(), SwarmSeed{Authority: ca, IngressSubnet: netip.MustParsePrefix("10.255.0.0/16")}); err != nil {
		t.Fatal(err)
	}

	_, err = m.store.Update(t.Context(), func(tx *store.Tx) error {
		for id, role := range map[string]swarm.NodeRole{"m2": swarm.NodeRoleManager, "w1": swarm.NodeRoleWorker} {
			node, err := newNodeRecord(id, role, &rpc.JoinRequest{AdvertiseAddr: "198.51.100.7:2377"})
			if err != nil {
				return err
			}

			node.Status.State = swarm.NodeStateReady
			tx.Write(store.Create(node))
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return m
}

func newManagerIdentity(t *testing.T, ca *cluster.Authority, swarmID, nodeID string) *pki.Identity {
	t.Helper()
	key, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}

	subject := pki.Peer{
		SwarmID:  swarmID,
		NodeID:   nodeID,
		Role:     swarm.NodeRoleManager,
		SignedAt: 1,
	}
	cert, err := pki.Sign(ca, csr, subject, time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}

	return id
}

func newCSR(t *testing.T) []byte {
	t.Helper()
	_, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func waitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !cond(); {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until: %s", what)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// newThreeManagers creates a swarm of three managers. The first is the leader.
func newThreeManagers(t *testing.T) []*testManager {
	t.Helper()
	all := []*testManager{newTestSwarmAt(t, freeport.Address(t))}
	ca, _ := store.Get[*cluster.Authority](all[0].store.Snapshot(), cluster.SingletonID)
	for _, id := range []string{"m2", "m3"} {
		addr := freeport.Address(t)
		m := startManager(t, newConfig(t, ca, id, addr))
		if err := all[0].raft.AddVoter(t.Context(), id, addr); err != nil {
			t.Fatal(err)
		}

		waitUntil(t, id+" knows who leads", func() bool { got, _, _ := m.raft.Leader(); return got == "m1" })
		all = append(all, m)
	}

	return all
}
