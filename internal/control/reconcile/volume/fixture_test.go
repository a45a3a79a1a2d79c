package volume_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/rebalance"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/reconcile/volume"
	"shoal.dev/shoal/internal/volume/homes"
)

// fixture runs the planners that deal with volumes together, with nodes that start and stop tasks at once.
type fixture struct{ *plantest.Swarm }

type option = func(*cluster.Service)

func newFixture(t testing.TB, nodes ...string) fixture {
	f := fixture{plantest.New(t)}
	f.Put(&cluster.Swarm{Level: cluster.Level})
	f.join(nodes...)
	return f
}

// newDatabase returns a swarm of nodes a, b and c in which db.1 runs on a with the volume "data".
func newDatabase(t *testing.T, options ...option) fixture {
	f := newFixture(t, "a")
	f.deploy("db", 1, append([]option{mounts("data")}, options...)...)
	f.join("b", "c")
	return f
}

func (f fixture) join(nodes ...string) {
	for _, id := range nodes {
		f.Node(id, func(n *cluster.Node) {
			n.Level, n.Description.Hostname, n.Status.Addr = cluster.Level, id, "192.0.2.1"
		})
	}
	f.run()
}

func mounts(names ...string) option {
	return func(s *cluster.Service) {
		c := s.Spec.TaskTemplate.ContainerSpec
		c.Mounts = nil
		for _, name := range names {
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/" + name})
		}
	}
}

func volumeOptions(o mount.VolumeOptions) option {
	return func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions = &o }
}

func protected(copies, recoverAfter string) option {
	labels := map[string]string{cluster.LabelCopies: copies, cluster.LabelRecoverAfter: recoverAfter}
	return volumeOptions(mount.VolumeOptions{Labels: labels})
}

func label(key, value string) option {
	return func(s *cluster.Service) { s.Spec.Labels = map[string]string{key: value} }
}

func constraint(expr string) option {
	return func(s *cluster.Service) {
		s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{expr}}
	}
}

func replicas(n uint64) option {
	return func(s *cluster.Service) { s.Spec.Mode.Replicated.Replicas = &n }
}

func restart(s *cluster.Service) { s.Spec.TaskTemplate.ForceUpdate++ }

func (f fixture) deploy(name string, n uint64, options ...option) {
	follow := func(s *cluster.Service) { s.DefaultData = cluster.DataFollow }
	f.Service(name, n, append([]option{follow}, options...)...)
	f.run()
}

func (f fixture) update(name string, change option) {
	plantest.Change(f.Swarm, name, change)
	f.run()
}

func (f fixture) remove(o cluster.Object) {
	_, _, err := f.Store.Propose(f.Context(), []store.Group{{Changes: []store.Change{store.Delete(o)}}})
	if err != nil {
		f.Fatal(err)
	}
	f.run()
}

func (f fixture) setState(node string, state swarm.NodeState) {
	plantest.Change(f.Swarm, node, func(n *cluster.Node) { n.Status.State = state })
	f.run()
}

func (f fixture) setAvailability(node string, a swarm.NodeAvailability) {
	plantest.Change(f.Swarm, node, func(n *cluster.Node) { n.Spec.Availability = a })
	f.run()
}

// plan runs the planners until they are content, without any progress on the nodes.
func (f fixture) plan() {
	f.Helper()
	planners := []reconcile.Planner{service.Planner{}, placement.Planner{}, rebalance.Planner{}, volume.Planner{}}
	if f.Store.Snapshot().Count(cluster.KindNetwork) > 0 {
		planners = slices.Insert(planners, 1, reconcile.Planner(address.Planner{}))
	}
	f.Settle(planners...)
}

// run plans, and takes the tasks of nodes that are up to their desired states, until nothing changes.
func (f fixture) run() {
	f.Helper()
	for before := uint64(0); before != f.Store.Index(); {
		before = f.Store.Index()
		f.plan()
		snap := f.Store.Snapshot()
		for t := range store.List[*cluster.Task](snap) {
			state := swarm.TaskStateShutdown
			if t.WantsToRun() {
				state = t.DesiredState
			}

			if t.OccupiesNode() && homes.IsUp(snap, t.NodeID) && t.Status.State != state {
				plantest.Change(f.Swarm, t.ID, func(t *cluster.Task) {
					t.SetStatus(swarm.TaskStatus{State: state}, f.Now)
				})
			}
		}
	}
}

func (f fixture) wait(d time.Duration) {
	f.Now = f.Now.Add(d)
	f.run()
}

func (f fixture) volumes() []*cluster.Volume {
	return slices.Collect(store.List[*cluster.Volume](f.Store.Snapshot()))
}

// volume returns the volume that was recorded first.
func (f fixture) volume() *cluster.Volume { return f.volumes()[0] }

// report stores a node's report on the current epoch. It does not plan.
func (f fixture) report(v *cluster.Volume, node string, r cluster.VolumeReport) {
	plantest.Change(f.Swarm, v.ID, func(v *cluster.Volume) {
		if v.Reports == nil {
			v.Reports = map[string]cluster.VolumeReport{}
		}
		r.Epoch = v.Epoch
		v.Reports[node] = r
	})
}

// finish makes the targets of all moves report the steps as done, one after another.
func (f fixture) finish(steps ...cluster.MoveStep) {
	for _, step := range steps {
		for _, v := range f.volumes() {
			if m := v.Moving; m != nil && m.Step == step {
				r := v.Reports[m.To]
				r.Move, r.Done = m.ID, step
				f.report(v, m.To, r)
			}
		}
		f.run()
	}
}

// places returns, by slot, the node of each task that should run, or why it waits.
func (f fixture) places(name string) []string {
	var places []string
	for _, t := range f.Tasks(name) {
		if t.WantsToRun() {
			places = append(places, t.NodeID+t.Status.Err)
		}
	}
	return places
}

func (f fixture) wantOn(name string, nodes ...string) {
	f.Helper()
	if got := f.places(name); !slices.Equal(got, nodes) {
		f.Fatalf("%s is on %q, want %q", name, got, nodes)
	}
}

func (f fixture) wantWaiting(name string, tasks int, reason string) {
	f.Helper()
	if got := fmt.Sprint(f.places(name)); strings.Count(got, reason) != tasks {
		f.Fatalf("%s is on %s, want %d times %q", name, got, tasks, reason)
	}
}
