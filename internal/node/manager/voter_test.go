package manager

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestWhoAsksForAVoteAfterARestart(t *testing.T) {
	both := []swarm.Peer{{NodeID: "m1"}, {NodeID: "m2"}}
	for name, tc := range map[string]struct {
		known   []swarm.Peer
		servers []consensus.Server
		want    bool
	}{
		"a voter":                {both, []consensus.Server{{ID: "m1", Voter: true}, {ID: "m2", Voter: true}}, false},
		"one that caught up":     {both, []consensus.Server{{ID: "m1", Voter: true}, {ID: "m2"}}, true},
		"one that was taken out": {both, []consensus.Server{{ID: "m1", Voter: true}}, true},
		"one that heard nothing": {both, nil, true},
		"the first one":          {[]swarm.Peer{{NodeID: "m2"}}, nil, false},
	} {
		if got := needsVote("m2", tc.known, tc.servers); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// A manager's replica ends with its own removal from the Raft group. After a promotion it must not ask itself.
func TestAPromotedManagerRejoinsDespiteItsReplica(t *testing.T) {
	all := newThreeManagers(t)
	leader, m := all[0], all[1]
	leader.setRole(t, "m2", swarm.NodeRoleWorker)
	waitUntil(t, "m2 sees its demotion", func() bool { return isDemoted(m.store.Snapshot(), "m2") })
	if err := leader.removeMember(t.Context(), "m2"); err != nil {
		t.Fatal(err)
	}

	waitUntil(t, "m2 has no leader", func() bool { return !m.HasLeader() })
	leader.setRole(t, "m2", swarm.NodeRoleManager)
	known := []swarm.Peer{{NodeID: "m2", Addr: m.LocalAddr()}, {NodeID: "m1", Addr: leader.LocalAddr()}}
	if err := m.JoinRaft(t.Context(), known); err != nil || !leader.inRaftGroup("m2") {
		t.Errorf("m2 did not rejoin: %v", err)
	}
}

func (m *testManager) setRole(t *testing.T, id string, role swarm.NodeRole) {
	t.Helper()
	_, err := m.store.Update(t.Context(), func(tx *store.Tx) error {
		old, _ := store.Get[*cluster.Node](tx.Snapshot, id)
		node := old.Clone().(*cluster.Node)
		node.Spec.Role = role
		tx.Write(store.PutSpec(node))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
