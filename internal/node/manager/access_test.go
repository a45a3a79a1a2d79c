package manager

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/test/freeport"
)

func TestADemotedOrRemovedManagerIsOut(t *testing.T) {
	m := newTestSwarm(t)
	go func() { _ = m.enforceAccess(t.Context()) }()

	ca, _ := store.Get[*cluster.Authority](m.store.Snapshot(), cluster.SingletonID)
	other := startManager(t, newConfig(t, ca, "m2", freeport.Address(t)))
	dialRaft := func() (net.Conn, error) {
		return other.server.RaftLayer().Dial(raft.ServerAddress(m.LocalAddr()), time.Minute)
	}

	raftConn, raftErr := dialRaft()
	incoming, inErr := other.peers.get(t.Context(), m.LocalAddr())
	outgoing, outErr := m.peers.get(t.Context(), other.LocalAddr())
	dialed, dialErr := m.server.RaftLayer().Dial(raft.ServerAddress(other.LocalAddr()), time.Minute)
	if err := errors.Join(raftErr, dialErr, inErr, outErr); err != nil {
		t.Fatal(err)
	}
	defer raftConn.Close()

	if p := outgoing.Peer(); p.SignedAt != 1 {
		t.Errorf("the certificate lost its log index: %+v", p)
	}

	relayed, cancel := m.whileManager(link.WithPeer(t.Context(), outgoing.Peer()))
	defer cancel()

	m.setRole(t, "m2", swarm.NodeRoleWorker)
	if _, err := dialRaft(); err == nil || !strings.Contains(err.Error(), "no longer a manager") {
		t.Errorf("a new Raft connection: %v", err)
	}

	for name, c := range map[string]net.Conn{"from": raftConn, "to": dialed} {
		_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
		if _, err := c.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
			t.Errorf("the open Raft connection %s it: %v", name, err)
		}
	}

	waitUntil(t, "the link to it is closed", func() bool { return outgoing.Err() != nil })
	waitUntil(t, "its relayed request ends", func() bool { return relayed.Err() != nil })
	if err := incoming.Err(); err != nil {
		t.Errorf("it cannot ask for a worker's certificate: %v", err)
	}

	// As after a snapshot, the removal shows in the records without an event for the node.
	if _, err := m.store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimRemoved("m2")}))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	waitUntil(t, "its own link is closed", func() bool { return incoming.Err() != nil })
}

func TestALeaderlessManagerRefusesADemotedOne(t *testing.T) {
	m := newTestSwarm(t)
	m.setRole(t, "m2", swarm.NodeRoleWorker)
	m.stop()
	if m.HasLeader() {
		t.Fatal("a stopped manager has a leader")
	}

	now := m.store.Snapshot().Index()
	for signedAt, want := range map[uint64]bool{
		now - 1: false,
		now:     false,
		now + 1: true, // a promotion that this manager has missed
		0:       true, // signed by an earlier version
	} {
		err := m.admitManager(link.Peer{NodeID: "m2", Role: swarm.NodeRoleManager, SignedAt: signedAt})
		if (err == nil) != want {
			t.Errorf("signed at %d, records at %d: %v", signedAt, now, err)
		}
	}
}

// Until it has a leader, a restarted manager knows only its latest snapshot.
func TestARestartedManagerRemembersWhoIsOut(t *testing.T) {
	all := newThreeManagers(t)
	m := all[0]
	w, _ := m.store.Watch()
	go m.persistRevocations(t.Context(), w)

	m.setRole(t, "m2", swarm.NodeRoleWorker)
	if err := m.raft.Remove(t.Context(), "m2"); err != nil {
		t.Fatal(err)
	}

	index, err := m.store.Update(t.Context(), func(tx *store.Tx) error {
		node, _ := store.Get[*cluster.Node](tx.Snapshot, "w1")
		tx.Write(store.Delete(node))
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimRemoved("w1")}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	waitUntil(t, "there is a snapshot", func() bool { return m.raft.Stats().SnapshotIndex >= index })
	for _, other := range all {
		other.stop()
	}

	cfg := m.cfg
	cfg.ListenAddr = "127.0.0.1:0"
	m = startManager(t, cfg)
	if m.admitManager(link.Peer{NodeID: "m2", Role: swarm.NodeRoleManager, SignedAt: 1}) == nil {
		t.Error("the demoted manager is admitted")
	}
	if m.admitPeer(link.Peer{NodeID: "w1"}) == nil {
		t.Error("the removed worker is admitted")
	}
}
