package stacks_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestStatusNamesTheFullDisksOfTheStack(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1))
		for _, node := range []string{"a", "b"} {
			plantest.Change(r.Swarm, node, func(n *cluster.Node) { n.DiskFull = 95 })
		}

		reminders := r.wantHistory("1=live").Reminders
		r.wantMention(reminders, r.task("s_db").NodeID+" has a full disk")
		if len(reminders) != 1 {
			r.Errorf("got %q, want only the node of the task", reminders)
		}
	})
}
