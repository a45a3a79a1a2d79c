package homes_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestAStoppedHomeIsNotTakenForAnEarlierNode(t *testing.T) {
	w := newWorld(t)
	w.record("a", "data", usedBy("db", 1))
	w.changeNode("a", func(n *cluster.Node) {
		n.Status.State, n.Stop.Lost = swarm.NodeStateDisconnected, []string{"a:data"}
	})

	if got := homes.DescribeLoss(w.snapshot(), w.volume("a:data")); !strings.Contains(got, "Wait for it") {
		t.Errorf("got %q, want the advice to wait", got)
	}
}
