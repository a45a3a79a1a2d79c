package manager

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/test/freeport"
)

// Two of three managers are lost and the third runs --force-new-cluster. The two return together and form a quorum of
// the old epoch.
func TestSupersededManagersRejectWrites(t *testing.T) {
	ms := newThreeManagers(t)
	waitUntil(t, "all know the swarm", func() bool { return ms[1].epoch() == 1 && ms[2].epoch() == 1 })
	for _, m := range ms {
		m.stop()
	}

	alone := ms[0].cfg
	if err := Recover(t.Context(), alone); err != nil {
		t.Fatal(err)
	}

	survivor := startManager(t, alone)
	if err := survivor.WaitLeading(t.Context()); err != nil {
		t.Fatal(err)
	}

	if e := survivor.epoch(); cluster.EpochNumber(e) != 2 || e != survivor.store.Snapshot().Swarm().Epoch {
		t.Errorf("the survivor has epoch %d", e)
	}

	var past []*testManager
	for _, m := range ms[1:] {
		past = append(past, startManager(t, m.cfg))
	}

	waitUntil(t, "one of the past is told", func() bool {
		return past[0].successor.Load() != nil || past[1].successor.Load() != nil
	})
	for _, m := range past {
		if s := m.successor.Load(); s != nil {
			if s.addr != alone.AdvertiseAddr ||
				!strings.Contains(s.reason, "is of epoch 1 of the swarm, which goes on in epoch 2-") {
				t.Errorf("got %+v", s)
			}

			err := m.CheckWritable()
			if err == nil || !strings.Contains(err.Error(), "goes on at "+alone.AdvertiseAddr) {
				t.Errorf("the superseded manager accepts writes: %v", err)
			}
		}
	}

	if err := survivor.CheckWritable(); err != nil {
		t.Errorf("the survivor rejects writes: %v", err)
	}

	// The survivor renews them as workers.
	for _, id := range []string{"m2", "m3"} {
		r, err := survivor.signRenewal(t.Context(), rpc.RenewRequest{NodeID: id, CSR: newCSR(t)})
		if id == "m2" && (err != nil || r.Role != swarm.NodeRoleWorker) {
			t.Errorf("%s asks for a certificate: %s, %v", id, r.Role, err)
		}
	}
}

func TestForceNewClusterNeedsLostQuorum(t *testing.T) {
	m := newTestSwarm(t)
	if err := m.CheckQuorumLost(t.Context()); err != nil {
		t.Errorf("a swarm of one manager: %v", err)
	}

	addr := freeport.Address(t)
	ca, _ := store.Get[*cluster.Authority](m.store.Snapshot(), cluster.SingletonID)
	other := startManager(t, newConfig(t, ca, "m2", addr))
	if err := m.raft.AddVoter(t.Context(), "m2", addr); err != nil {
		t.Fatal(err)
	}

	err := m.CheckQuorumLost(t.Context())
	if err == nil || !strings.Contains(err.Error(), "--force-new-cluster is for one that has lost it") {
		t.Errorf("a swarm with a majority: %v", err)
	}

	other.stop()
	if err := m.CheckQuorumLost(t.Context()); err != nil {
		t.Errorf("right after the majority was lost: %v", err)
	}

	if got := m.noLeaderMessage(t.Context()); !strings.Contains(got, "swarm init --force-new-cluster") {
		t.Errorf("the refusal of writes names no way out: %s", got)
	}
}

func TestForceNewClusterIsRefusedWhileTheLeaderIsHeard(t *testing.T) {
	t.Parallel()
	follower := newThreeManagers(t)[1]
	follower.peers.close() // it cannot call the leader, whose heartbeats still arrive

	if err := follower.CheckQuorumLost(t.Context()); err == nil {
		t.Error("a swarm with a majority may be split")
	}
}
