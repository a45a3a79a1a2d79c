package rpc

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestNodesSpreadOverTheManagers(t *testing.T) {
	managers := []swarm.Peer{{Addr: "10.0.0.1:2377"}, {Addr: "10.0.0.2:2377"}, {Addr: "10.0.0.3:2377"}}
	moves := map[[2]string]int{} // from the manager of a node's first attempt to that of its second
	for i := range 600 {
		id := fmt.Sprint("node", i)
		moves[[2]string{DialOrder(id, managers, 0)[0], DialOrder(id, managers, 1)[0]}]++
	}

	for move, nodes := range moves {
		if move[0] == move[1] || nodes < 70 || nodes > 130 {
			t.Errorf("%d of 600 nodes go from %s to %s, want about a sixth to another manager", nodes, move[0], move[1])
		}
	}
}
