package manager

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/monitor/tunnelcheck"
)

// tunnelScene is a swarm whose tunnels work, except those of one node.
type tunnelScene struct {
	*plantest.Swarm
	watcher *tunnelWatcher
	faulty  string
	status  shoalapi.TunnelStatus // of the faulty node's tunnels
	tested  []string

	failsWireGuard bool // instead of the routing mesh
}

func newTunnelScene(t *testing.T, nodes int) *tunnelScene {
	s := &tunnelScene{Swarm: plantest.New(t)}
	s.watcher = &tunnelWatcher{store: s.Store, check: s.check}

	record := &cluster.Swarm{Level: cluster.Level}
	record.ID = "swarm"
	s.Put(record, control.NewIngress(plantest.Subnet("10.0.0.0/16"), record.ID))
	for i := range nodes {
		s.join(fmt.Sprint(i + 1))
	}
	return s
}

func (s *tunnelScene) join(id string) {
	s.Node(id, func(n *cluster.Node) { n.DataPathAddr = netip.MustParseAddr("192.0.2.1") })
}

func (s *tunnelScene) check(_ context.Context, pairs []tunnelcheck.Pair, wireGuard bool) (tunnels []shoalapi.Tunnel) {
	for _, p := range pairs {
		t := shoalapi.Tunnel{Status: shoalapi.TunnelOK, Found: p.From.ID + "-" + p.To.ID}
		if (p.From.ID == s.faulty || p.To.ID == s.faulty) && wireGuard == s.failsWireGuard {
			t.Status = s.status
		}
		tunnels, s.tested = append(tunnels, t), append(s.tested, t.Found)
	}
	return tunnels
}

// expectRound runs a round, and compares the tunnels that `swarm health` names after it.
func (s *tunnelScene) expectRound(want string) {
	s.Helper()
	if err := s.watcher.runRound(s.Context()); err != nil {
		s.Fatal(err)
	}

	got := strings.ReplaceAll(strings.Join(tunnelProblems(s.Store.Snapshot()), " "), "a tunnel is broken: ", "")
	if got != want {
		s.Errorf("after round %d, got the broken tunnels %q, want %q", s.watcher.rounds, got, want)
	}
}

func TestBrokenTunnelsAreFoundAndCleared(t *testing.T) {
	s := newTunnelScene(t, 2)
	s.expectRound("")

	s.join("3")
	s.faulty, s.status = "3", shoalapi.TunnelBroken
	s.expectRound("") // one failure is not enough
	s.expectRound("1-3 2-3")

	s.status = shoalapi.TunnelUntested
	s.expectRound("1-3 2-3")

	s.watcher = &tunnelWatcher{store: s.Store, check: s.check} // a new leader
	s.status = shoalapi.TunnelBroken
	s.expectRound("1-3 2-3")

	plantest.Change(s.Swarm, "2", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	s.expectRound("1-3")

	s.status = shoalapi.TunnelOK
	s.expectRound("")

	s.status = shoalapi.TunnelBroken
	for s.watcher.rounds < tunnelSampleRounds {
		s.expectRound("")
	}
	s.expectRound("1-3")
}

func TestTheTunnelsOfAnEncryptedNetworkAreTestedToo(t *testing.T) {
	s := newTunnelScene(t, 2)
	s.faulty, s.status, s.failsWireGuard = "2", shoalapi.TunnelBroken, true
	for s.watcher.rounds < tunnelSampleRounds+1 {
		s.expectRound("")
	}

	n := &cluster.Network{}
	n.ID, n.Spec.Name = "secure", "secure"
	n.Encrypt()
	s.Put(n)
	for s.watcher.rounds < 2*tunnelSampleRounds {
		s.expectRound("")
	}
	s.expectRound("1-2")
}

func TestTheCostOfTestingTunnelsIsLimited(t *testing.T) {
	for nodes, limit := range map[int]int{1: 0, 11: 55, 1000: 110} {
		s := newTunnelScene(t, nodes)
		s.expectRound("")
		before := s.Store.Snapshot().Index()

		s.tested = nil
		for range tunnelSampleRounds {
			s.expectRound("")
		}

		slices.Sort(s.tested)
		if got := len(slices.Compact(s.tested)); got > limit || got < min(limit, 55) {
			t.Errorf("%d nodes: %d tunnels are tested in a minute, want up to %d", nodes, got, limit)
		}
		if s.Store.Snapshot().Index() != before {
			t.Errorf("%d nodes: tunnels that work have caused a write", nodes)
		}
	}
}
