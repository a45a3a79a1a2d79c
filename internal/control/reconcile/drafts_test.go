package reconcile_test

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// A new service's tasks are written once, with their addresses and node or the reason they have none.
func TestNewTasksAreWrittenOnce(t *testing.T) {
	s := plantest.New(t)
	network := &cluster.Network{}
	network.ID = "ing"
	network.Spec.Name = "ingress"
	network.Spec.Ingress = true
	// In a small subnet, a task may draw the address of the service's VIP, and is then left to the next round.
	network.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: plantest.Subnet("10.0.0.0/8")}}}
	s.Put(network)
	s.Node("n1", func(n *cluster.Node) { n.Index, n.IngressAddr = 1, plantest.Subnet("10.0.0.9/32").Addr() })
	s.Heard["n1"] = s.Now
	r := newTestRunner(s, planners()...)
	defer r.Close()
	step(t, r, s.Now)
	s.Service("web", 5, func(v *cluster.Service) {
		v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80}}}
		v.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e9}}
	})
	w, _ := s.Store.Watch()
	defer w.Close()
	step(t, r, s.Now)
	events, _ := w.Take()
	placed, addrs := 0, map[string]bool{}
	for _, e := range events {
		task, ok := e.New.(*cluster.Task)
		if !ok {
			continue
		}

		if e.Old != nil {
			t.Errorf("task %s was written twice", task.Name())
		}

		addrs[task.Address("ing").String()] = true
		if task.NodeID == "n1" && task.Status.State == swarm.TaskStateAssigned {
			placed++
		} else if task.Status.Err != "no suitable node (insufficient resources on 1 node)" {
			t.Errorf("%s is %+v", task.Name(), task.Status)
		}
	}

	if placed != 4 || len(addrs) != 5 { // the node has four CPUs
		t.Errorf("%d tasks have a node, with %d addresses", placed, len(addrs))
	}
}

// taskCreator returns a planner that creates a task in its first plan.
func taskCreator(also ...store.Change) *fakePlanner {
	return &fakePlanner{plan: func(_ *store.Snapshot, _ reconcile.Key, n int) reconcile.Plan {
		if n > 1 {
			return reconcile.Plan{}
		}
		task := &cluster.Task{}
		task.ID, task.Status.State = "new", swarm.TaskStatePending
		return reconcile.Plan{Groups: []store.Group{{Changes: []store.Change{store.Create(task)}}, {Changes: also}}}
	}}
}

// taskPlacer is a planner that assigns pending tasks to a node and creates a claim.
type taskPlacer struct {
	fakePlanner
	saw []string
}

func (*taskPlacer) Keys(*store.Snapshot, store.Event) []reconcile.Key { return []reconcile.Key{"all"} }
func (*taskPlacer) AllKeys(*store.Snapshot) []reconcile.Key           { return nil }

func (f *taskPlacer) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) (p reconcile.Plan) {
	for task := range env.WaitingTasks(snap, swarm.TaskStatePending) {
		f.saw = append(f.saw, task.ID)
		c := cluster.ShallowCopy(task)
		c.NodeID = "n1"
		p.Groups = append(p.Groups, store.Group{
			Changes: []store.Change{store.PutBoth(c), store.Create(&cluster.Claim{ID: "seat"})},
		})
	}
	return p
}

func TestTaskDrafts(t *testing.T) {
	old := &cluster.Task{}
	old.ID = "old"
	for name, c := range map[string]struct {
		also  func(*plantest.Swarm) []store.Change // changes in the same plan
		taken bool                                 // the later planner's claim already exists
		saw   []string                             // by the later planner in the same round
		made  bool
	}{
		"is gone on with": {saw: []string{"new"}, made: true},
		"is not made where a later planner conflicts": {taken: true, saw: []string{"new"}},
		"waits for the next round where others stop": {also: func(s *plantest.Swarm) []store.Change {
			return []store.Change{store.PutSpec(plantest.Get[*cluster.Task](s, "old"))}
		}, made: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New(t)
			s.Put(old)
			putClaim(s, "k")
			if c.taken {
				putClaim(s, "seat")
			}

			var also []store.Change
			if c.also != nil {
				also = c.also(s)
			}

			f := &taskPlacer{}
			r := newTestRunner(s, taskCreator(also...), f)
			defer r.Close()
			step(t, r, s.Now)
			if !slices.Equal(f.saw, c.saw) {
				t.Errorf("a later planner saw %q, want %q", f.saw, c.saw)
			}

			task, made := store.Get[*cluster.Task](s.Store.Snapshot(), "new")
			if made != c.made || made && (task.NodeID != "") != (c.saw != nil) {
				t.Errorf("made: %v, %+v", made, task)
			}
		})
	}
}
