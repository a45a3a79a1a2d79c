package manager

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestAStacksHomeIsUpAndHasRoom(t *testing.T) {
	records := store.New()
	store.NewLocal(records)

	var managers []swarm.Peer
	if _, err := records.Update(t.Context(), func(tx *store.Tx) error {
		for id, change := range map[string]func(*cluster.Node){
			"a":       func(*cluster.Node) {},
			"b":       func(*cluster.Node) {},
			"full":    func(n *cluster.Node) { n.DiskFull = 95 },
			"down":    func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown },
			"demoted": func(n *cluster.Node) { n.Spec.Role = swarm.NodeRoleWorker },
		} {
			n := &cluster.Node{Level: cluster.Level}
			n.ID, n.Spec.Role, n.Status.State = id, swarm.NodeRoleManager, swarm.NodeStateReady
			change(n)
			tx.Write(store.Create(n))
			managers = append(managers, swarm.Peer{NodeID: id})
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	firsts := map[string]bool{}
	for i := range 20 {
		homes := rankHomes(records.Snapshot(), managers, fmt.Sprint("stack", i))
		slices.Reverse(managers)
		again := rankHomes(records.Snapshot(), managers, fmt.Sprint("stack", i))
		if len(homes) != 3 || homes[2].NodeID != "full" || !slices.Equal(homes, again) {
			t.Fatalf("got the homes %v and %v; want a and b in one order, and then full", homes, again)
		}
		firsts[homes[0].NodeID] = true
	}

	if len(firsts) != 2 {
		t.Errorf("all stacks have the home %v", firsts)
	}
}
