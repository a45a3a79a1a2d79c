package homes_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// newReplicas returns a swarm of three nodes, in which db has a running task on each of the first ones.
func newReplicas(t *testing.T, running int, source string, change func(*cluster.Service)) *plantest.Swarm {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{Level: cluster.Level})
	s.Service("db", uint64(running), func(v *cluster.Service) {
		v.DefaultData = cluster.DataFollow
		v.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: source}}
	}, change)

	for i, node := range []string{"a", "b", "c"} {
		s.Node(node)
		if i < running {
			task := homes.NextTask(plantest.Get[*cluster.Service](s, "db"), i+1)
			task.ID, task.NodeID = s.NewID(), node
			task.DesiredState, task.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
			s.Put(task)
		}
	}

	return s
}

func expectRisks(t *testing.T, name string, risks []homes.Risk, want []string) {
	t.Helper()
	matches := len(risks) == len(want)
	for i := range min(len(risks), len(want)) {
		matches = matches && strings.Contains(risks[i].Text, want[i])
	}
	if !matches {
		t.Errorf("%s: got %q, want %q", name, risks, want)
	}
}

func withLabel(key, value string) func(*cluster.Service) {
	return func(v *cluster.Service) { v.Spec.Labels = map[string]string{key: value} }
}

func TestScalingSaysWhatBecomesOfTheData(t *testing.T) {
	plain := func(*cluster.Service) {}
	pinned := func(v *cluster.Service) {
		v.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==a"}}
	}

	for _, tt := range []struct {
		name, source string
		from, to     int
		change       func(*cluster.Service)
		want         []string
	}{
		{"up", "data", 1, 3, plain, []string{"2 tasks start with an empty volume"}},
		{"up by slots", "data{{.Task.Slot}}", 1, 5, plain, []string{"4 tasks start with an empty volume"}},
		{"beyond the nodes", "data", 2, 4, plain, []string{"1 task starts with", "4 replicas for 3 nodes"}},
		{"pinned", "data", 1, 2, pinned, []string{"2 replicas for 1 node, so several write to volume data"}},
		{"sharing on purpose", "data", 3, 4, withLabel(cluster.LabelOverlap, "true"), nil},
		{"without data yet", "data", 0, 3, plain, nil},
		{"unchanged", "data", 2, 2, plain, nil},
		{"down", "data", 3, 1, plain, []string{"the data on host-b, host-c is no longer used (volume data)"}},
		{"down by slots", "d{{.Task.Slot}}", 3, 2, plain, []string{"on host-c is no longer used (volume d3)"}},
		{"stopped", "data", 3, 0, plain, nil},
		{"any node", "data", 3, 1, withLabel(cluster.LabelData, cluster.DataAny), nil},
	} {
		s := newReplicas(t, tt.from, tt.source, tt.change)
		svc := plantest.Get[*cluster.Service](s, "db").Clone().(*cluster.Service)
		*svc.Spec.Mode.Replicated.Replicas = uint64(tt.to)
		expectRisks(t, tt.name, homes.ScalingRisks(s.Store.Snapshot(), svc, uint64(tt.from)), tt.want)
	}
}

func TestStandingRisksEndWhenTheUserAcceptsThem(t *testing.T) {
	for _, tt := range []struct {
		name     string
		replicas int
		change   func(*cluster.Service)
		want     []string
	}{
		{"following", 1, withLabel("a", "b"), []string{"is updated stop-first"}},
		{"overlap", 1, withLabel(cluster.LabelOverlap, "true"), nil},
		{"any node", 1, withLabel(cluster.LabelData, cluster.DataAny), []string{"may write to data at once"}},
		{"split", 2, withLabel(cluster.LabelOverlap, "true"), []string{"different data in volume data on host-a, host-b"}},
		{"split on purpose", 2, withLabel(cluster.LabelData, cluster.DataFollow), []string{"is updated stop-first"}},
	} {
		s := newReplicas(t, tt.replicas, "data", func(v *cluster.Service) {
			v.Spec.RollbackConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
			tt.change(v)
		})
		risks := homes.Load(s.Store.Snapshot()).StandingRisks(plantest.Get[*cluster.Service](s, "db"))
		expectRisks(t, tt.name, risks, tt.want)
	}
}
