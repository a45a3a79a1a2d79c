package manager

import (
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
)

// In "node demote a b", each request arrives while the earlier nodes are still in the Raft group.
func TestSeveralManagersAreDemotedAtOnce(t *testing.T) {
	ms := newThreeManagers(t)
	leader := ms[0].Manager
	role := func(id string, r swarm.NodeRole) {
		t.Helper()
		_, err := leader.store.Update(t.Context(), func(tx *store.Tx) error {
			n := &cluster.Node{}
			n.ID = id
			old, ok := store.Get[*cluster.Node](tx.Snapshot, id)
			if ok {
				n = old.Clone().(*cluster.Node)
			}

			n.Spec.Role = r
			if ok {
				tx.Write(store.PutSpec(n))
			} else {
				tx.Write(store.Create(n))
			}

			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []string{"m1", "m2", "m3"} {
		role(id, swarm.NodeRoleManager)
	}

	waitUntil(t, "the others are heard", func() bool {
		return leader.raft.Reachable("m2") && leader.raft.Reachable("m3")
	})
	for _, id := range []string{"m2", "m3"} {
		if err := leader.checkDemotion(id); err != nil {
			t.Fatalf("%s: %v", id, err)
		}

		role(id, swarm.NodeRoleWorker)
		if !leader.IsManager(link.Peer{NodeID: id, Role: swarm.NodeRoleManager}) {
			t.Errorf("%s is still in the Raft group but may no longer forward requests", id)
		}
	}

	err := leader.checkDemotion("m1")
	if !errdefs.IsFailedPrecondition(err) || err.Error() != "attempting to demote the last manager of the swarm" {
		t.Errorf("the last one: %v", err)
	}

	if leader.removeDemoted(t.Context()) {
		t.Error("not all demoted managers were removed")
	}

	if left := leader.Managers(); len(left) != 1 || left[0].NodeID != "m1" {
		t.Errorf("remaining: %v", left)
	}

	if leader.IsManager(link.Peer{NodeID: "m2", Role: swarm.NodeRoleManager}) {
		t.Error("m2 left the Raft group but still acts as a manager")
	}
}
