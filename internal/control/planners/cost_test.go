package planners_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// An event makes as many keys dirty, and their plans allocate as often, beside ten times as many other services.
func TestAnEventCostsTheSameInALargerSwarm(t *testing.T) {
	few, many := eventCosts(t, 20), eventCosts(t, 200)
	for name, want := range few {
		if got := many[name]; got.keys != want.keys || got.allocations > want.allocations*1.2 {
			t.Errorf("%s: got %+v beside 200 services, want %+v as beside 20", name, got, want)
		}
	}
}

type cost struct {
	keys        int
	allocations float64
}

// eventCosts returns what all planners spend on each of several events, beside other services on another node.
func eventCosts(t *testing.T, others int) map[string]cost {
	s := plantest.New(t)
	s.Node("busy")
	network := &cluster.Network{}
	network.ID, network.Spec.Name = "net", "net"
	s.Put(network)

	addr := netip.MustParseAddr("10.0.0.1")
	for i := range others {
		s.Service(fmt.Sprint("other", i), 1)
		s.Put(&cluster.Claim{ID: cluster.ClaimAddr(network.ID, addr), Owner: network.ID})
		addr = addr.Next()
	}

	s.Service("web", 1)
	s.Settle(planners.All()...)
	s.Node("new")

	node, svc := plantest.Get[*cluster.Node](s, "new"), plantest.Get[*cluster.Service](s, "web")
	task := s.Tasks("web")[0]
	down, failed := cluster.ShallowCopy(node), cluster.ShallowCopy(task)
	down.Status.State, failed.Status.State = swarm.NodeStateDown, swarm.TaskStateFailed
	claim := &cluster.Claim{ID: cluster.ClaimAddr(network.ID, addr), ReleasedAt: 1}

	snap := s.Store.Snapshot()
	costs := map[string]cost{}
	for name, e := range map[string]store.Event{
		"a node joins":           {Kind: cluster.KindNode, ID: node.ID, New: node},
		"a node is down":         {Kind: cluster.KindNode, ID: node.ID, Old: node, New: down},
		"a node is removed":      {Kind: cluster.KindNode, ID: node.ID, Old: node},
		"a service is created":   {Kind: cluster.KindService, ID: svc.ID, New: svc},
		"a task fails":           {Kind: cluster.KindTask, ID: task.ID, Old: task, New: failed},
		"an address is released": {Kind: cluster.KindClaim, ID: claim.ID, Old: claim, New: claim},
	} {
		var c cost
		c.allocations = testing.AllocsPerRun(3, func() {
			c.keys = 0
			for _, p := range planners.All() {
				for _, key := range p.Keys(snap, e) {
					c.keys++
					p.Plan(snap, key, s.Env())
				}
			}
		})
		costs[name] = c
	}

	return costs
}
