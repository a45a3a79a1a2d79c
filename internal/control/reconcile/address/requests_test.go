package address_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// busyEdges adds the busy tasks, by node, to what is observed of a swarm.
type busyEdges struct {
	*plantest.Swarm
	tasks map[string][]string
}

func (b busyEdges) BusyTasks(node string) []string { return b.tasks[node] }

func TestOpenRequestsDelayTheStopSignal(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/24")
	s.Service("web", 1, publish(8080))
	s.Node("a")
	s.Node("down", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	task := putTask(s, "web")
	s.Settle(address.Planner{})
	plantest.Change(s, task.ID, func(t *cluster.Task) { t.NodeID, t.Status.State = "a", swarm.TaskStateRunning })
	plantest.Change(s, task.ID, func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
	s.AppliedVersions["a"] = s.Store.Index()
	stopped, grace := reload(s, task).UpdatedAt, task.StopGracePeriod()

	for _, c := range []struct {
		name, node, busy string
		after            time.Duration
		waits            bool
	}{
		{"it is busy", "a", task.ID, grace - time.Second, true},
		{"the grace period is over", "a", task.ID, grace, false},
		{"another task is busy", "a", "other", 0, false},
		{"the edge's node is down", "down", task.ID, 0, false},
	} {
		env := s.Env()
		env.Now = stopped.Add(c.after)
		env.Observed = busyEdges{s, map[string][]string{c.node: {c.busy}}}

		plan := address.Planner{}.Plan(s.Store.Snapshot(), address.KeyDraining, env)
		if waits := len(plan.Groups) == 0; waits != c.waits {
			t.Errorf("%s: the task waits: got %v, want %v", c.name, waits, c.waits)
		}
		if want := stopped.Add(grace); c.waits && !plan.ReplanAt.Equal(want) {
			t.Errorf("%s: got a new plan at %v, want %v", c.name, plan.ReplanAt, want)
		}
	}
}
