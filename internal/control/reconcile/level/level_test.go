package level_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/level"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// An upgrade alone must leave the way back open. lab/upgrade_test.go covers a version that has a migration.
func TestUpgradeKeepsLevel(t *testing.T) {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{Level: cluster.Level1})
	s.Node("a", func(n *cluster.Node) { n.Spec.Role, n.Level = swarm.NodeRoleManager, cluster.Level })

	s.Settle(level.Planner{})
	if got := plantest.Get[*cluster.Swarm](s, cluster.SingletonID).Level; got != cluster.Level1 {
		t.Errorf("the level rose to %d", got)
	}
}
