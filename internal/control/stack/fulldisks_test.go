package stack_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/lib/usage"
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

func TestStatusNamesTheFaultOfADiskOnce(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1))
		node := r.task("s_db").NodeID
		plantest.Change(r.Swarm, node, func(n *cluster.Node) { n.DiskFull = 100 })
		reports := map[string]*usage.Report{node: {Limits: &usage.Limits{DiskFault: usage.DiskNoInodes}}}

		measured := stack.Measured{Reports: reports}
		reminders := stack.InspectStack(t.Context(), r.Store.Snapshot(), measured, "s", r.Now, true).Reminders
		r.wantMention(reminders, node+" has a full disk, with no inodes left")
		if len(reminders) != 1 {
			r.Errorf("got %q, want one reminder", reminders)
		}
	})
}
