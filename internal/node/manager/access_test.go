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
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/store"
)

func TestADemotedOrRemovedManagerIsOut(t *testing.T) {
	m := newTestSwarm(t)
	go func() { _ = m.enforceAccess(t.Context()) }()

	ca, _ := store.Get[*cluster.Authority](m.store.Snapshot(), cluster.SingletonID)
	other := startManager(t, newConfig(t, ca, "m2", freeAddr(t, "127.0.0.1")))
	dialRaft := func() (net.Conn, error) {
		return other.server.RaftLayer().Dial(raft.ServerAddress(m.LocalAddr()), time.Minute)
	}

	raftConn, raftErr := dialRaft()
	incoming, inErr := other.peers.get(t.Context(), m.LocalAddr())
	outgoing, outErr := m.peers.get(t.Context(), other.LocalAddr())
	if err := errors.Join(raftErr, inErr, outErr); err != nil {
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

	_ = raftConn.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := raftConn.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("the open Raft connection: %v", err)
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
