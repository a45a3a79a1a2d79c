package transition_test

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/reach"
)

// The scenarios of package rollout take whole stacks through these transitions.

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

// newSpec returns a spec that publishes ports to 5432, with labels as "KEY=VALUE …" without "shoal.".
func newSpec(image, labels string, ports ...uint32) swarm.ServiceSpec {
	s := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{}}
	s.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
	s.Labels = map[string]string{}
	for label := range strings.FieldsSeq(labels) {
		key, value, _ := strings.Cut(label, "=")
		s.Labels["shoal."+key] = value
	}

	for _, port := range ports {
		s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, swarm.PortConfig{PublishedPort: port, TargetPort: 5432})
	}
	return s
}

// The planners pass shallow copies of stored records, so a transition must replace what it changes.
func TestUpdatePassesItsPhasesAndLeavesTheOldRecordAlone(t *testing.T) {
	records := store.New()
	store.NewLocal(records)
	s, served := &cluster.Service{}, &cluster.Task{RunningAt: now}
	s.ID, s.Spec, served.ID, served.ServiceID = "web", newSpec("v:1", ""), "served", "web"
	if _, _, err := records.Propose(t.Context(), []store.Group{{Changes: []store.Change{store.Create(served)}}}); err != nil {
		t.Fatal(err)
	}

	snap, next := records.Snapshot(), newSpec("v:2", "canary=1")
	hooks := cluster.FormatHooks([]cluster.Hook{{Command: []string{"migrate"}}})
	next.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: hooks}
	failure := cluster.UpdateMessage{Reason: cluster.UpdatePaused}

	for i, step := range []struct {
		change func(s, old *cluster.Service)
		want   transition.Phase
	}{
		{func(s, old *cluster.Service) {
			s.Spec = next
			transition.Update(snap, s, old, transition.Request{ChangesSpec: true, Now: now})
		}, transition.WaitsForHooks},
		{func(s, _ *cluster.Service) { transition.SetGate(s, true) }, transition.WaitsForHooks},
		{func(s, _ *cluster.Service) {
			transition.StartHook(s, cluster.NewHookTask(s, 1, "hook", now), now)
		}, transition.WaitsForHooks},
		{func(s, _ *cluster.Service) { transition.PassHook(s, now) }, transition.Gated},
		{func(s, _ *cluster.Service) { transition.Release(s, now) }, transition.Canary},
		{func(s, _ *cluster.Service) { transition.Promote(s, "promoted", now) }, transition.Replacing},
		{func(s, _ *cluster.Service) { transition.Pause(s, failure) }, transition.Paused},
		{func(s, _ *cluster.Service) {
			transition.GoBack(snap, s, transition.FailedUpdate, failure, now)
		}, transition.GoingBack},
		{func(s, _ *cluster.Service) { transition.Complete(s, now) }, transition.Steady},
	} {
		old, untouched := s, s.Clone()
		s = cluster.ShallowCopy(old)
		step.change(s, old)

		if got := transition.PhaseOf(s); got != step.want {
			t.Fatalf("step %d: got the phase %q, want %q", i, got, step.want)
		}
		if !reflect.DeepEqual(old.Clone(), untouched) {
			t.Fatalf("step %d has changed the old record to %+v, want %+v", i, old, untouched)
		}
	}

	if got := cluster.ImageOf(&s.Spec); got != "v:1" || s.PreviousSpec != nil {
		t.Errorf("got the image %s and the previous spec %v, want v:1 and none", got, s.PreviousSpec)
	}
}

func failUpdate(previous, failed swarm.ServiceSpec) *cluster.Service {
	s := &cluster.Service{}
	s.PreviousSpec, s.Spec = &previous, failed
	s.Endpoint = swarm.Endpoint{Spec: *failed.EndpointSpec, Ports: failed.EndpointSpec.Ports}
	transition.GoBack(store.New().Snapshot(), s, transition.FailedUpdate, cluster.UpdateMessage{}, now)
	return s
}

func TestAPortKeepsItsRestrictionsOnTheWayBack(t *testing.T) {
	without, open := newSpec("v:1", ""), newSpec("v:1", "", 80)
	listed, local := newSpec("v:1", "publish.from.80=private", 80), newSpec("v:1", "publish.address=127.0.0.1", 80)

	for name, s := range map[string]*cluster.Service{
		"the update added the port":   failUpdate(without, listed),
		"the update added the list":   failUpdate(open, listed),
		"the update removed the list": failUpdate(listed, open),
	} {
		got := slices.Collect(maps.Values(maps.Collect(s.OpenPorts())))
		if len(got) != 1 || got[0].Sources() != reach.Sources("private") {
			t.Errorf("%s: got %v, want one port for private addresses", name, got)
		}
	}

	if got := failUpdate(without, local).Spec.Labels; !maps.Equal(got, local.Labels) {
		t.Errorf("a port on the loopback has the labels %v, want %v", got, local.Labels)
	}
}
