package control_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func autoscaledSpec(replicas uint64, labels ...string) swarm.ServiceSpec {
	s := spec("web", replicas)
	s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 5e8}}
	s.Labels = map[string]string{}
	for _, l := range labels {
		k, v, _ := strings.Cut(l, "=")
		s.Labels["shoal.autoscale."+k] = v
	}
	return s
}

func TestAutoscalingIsChecked(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	for _, tc := range []struct {
		name string
		spec swarm.ServiceSpec
		want string
	}{
		{"no bound", autoscaledSpec(1, "min=2"),
			"label shoal.autoscale.min: the service has no label shoal.autoscale.max"},
		{"no number", autoscaledSpec(1, "max=many", "cpu=50"),
			`label shoal.autoscale.max: "many": must be a number from 1 to 10000`},
		{"none", autoscaledSpec(1, "max=3", "min=0", "cpu=50"),
			`label shoal.autoscale.min: "0": must be a number from 1 to 10000`},
		{"crossed", autoscaledSpec(1, "max=3", "min=4", "cpu=50"),
			"label shoal.autoscale.min: 4 is more than shoal.autoscale.max, which is 3"},
		{"no target", autoscaledSpec(1, "max=3"),
			"label shoal.autoscale.max: there is no target: set shoal.autoscale.cpu, shoal.autoscale.memory or shoal.autoscale.connections"},
		{"percent", autoscaledSpec(1, "max=3", "cpu=NaN"),
			`label shoal.autoscale.cpu: "NaN": must be a percentage from 1 to 10000`},
		{"of nothing", autoscaledSpec(1, "max=3", "memory=50"),
			"label shoal.autoscale.memory: a percentage needs a memory reservation or limit"},
		{"no rate", autoscaledSpec(1, "max=3", "connections=0"),
			`label shoal.autoscale.connections: "0": must be connections per second, more than 0 and at most 1000000`},
		{"no port", autoscaledSpec(1, "max=3", "connections=50"),
			"label shoal.autoscale.connections: the service publishes no port on the routing mesh, where connections are counted"},
		{"window", autoscaledSpec(1, "max=3", "cpu=50", "down-window=2h"),
			`label shoal.autoscale.down-window: "2h": must be a duration from 0s to 1h0m0s`},
		{"tolerance", autoscaledSpec(1, "max=3", "cpu=50", "tolerance=1"),
			`label shoal.autoscale.tolerance: "1": must be a number from 0 to less than 1`},
		{"unknown", autoscaledSpec(1, "max=3", "cpu=50", "mood=good"),
			"label shoal.autoscale.mood: unknown autoscaling label"},
		{"global", func() swarm.ServiceSpec {
			s := autoscaledSpec(1, "max=3", "cpu=50")
			s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
			return s
		}(), "label shoal.autoscale.max: only replicated services are scaled"},
	} {
		_, err := c.CreateService(t.Context(), tc.spec, control.UpdateOptions{})
		if !errdefs.IsInvalidArgument(err) || err.Error() != tc.want {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
}

// The API shows the autoscaler's replica count. An update keeps it unless it sets a different one.
func TestScalingByHandAndByUsage(t *testing.T) {
	c, st := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, autoscaledSpec(1, "min=2", "max=8", "cpu=50"))
	update := func(change func(*swarm.ServiceSpec)) []string {
		t.Helper()
		s, err := c.Service(t.Context(), "web", false)
		if err != nil {
			t.Fatal(err)
		}

		change(&s.Spec)
		r, err := c.UpdateService(t.Context(), "web", s.Version.Index, s.Spec, control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		return r.Warnings
	}
	wantReplicas := func(what string, want uint64) {
		t.Helper()
		all, err := c.Services(t.Context(), nil, true)
		if err != nil || *all[0].Spec.Mode.Replicated.Replicas != want || all[0].ServiceStatus.DesiredTasks != want {
			t.Errorf("%s: %d replicas, %+v, want %d, %v",
				what, *all[0].Spec.Mode.Replicated.Replicas, all[0].ServiceStatus, want, err)
		}
	}
	scaleTo := func(n uint64) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }
	}
	wantReplicas("created", 2)
	if _, err := st.Update(t.Context(), func(tx *store.Tx) error { // as the planner does
		s, _ := tx.ServiceByName("web")
		n := s.Clone().(*cluster.Service)
		n.Scale = &cluster.ScaleStatus{Replicas: 2}
		n.Scale.SetReplicas(5, st.Now(), "cpu 100% of 50%: 5 wanted")
		tx.Write(store.PutState(n))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	wantReplicas("scaled by usage", 5)
	update(func(s *swarm.ServiceSpec) { s.Labels["a"] = "b" })
	wantReplicas("updated", 5)
	update(func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = nil })
	wantReplicas("deployed without a count", 5)
	update(scaleTo(7))
	wantReplicas("scaled by hand", 7)
	if w := update(scaleTo(20)); len(w) != 1 ||
		w[0] != "replicas 20 is outside the range 2 (label shoal.autoscale.min) to 8 (label shoal.autoscale.max): the service has 8" {
		t.Errorf("warnings %q", w)
	}

	wantReplicas("scaled too far", 8)
	update(scaleTo(0))
	wantReplicas("scaled to nothing", 0)
	update(scaleTo(3))
	wantReplicas("and up again", 3)
	update(func(s *swarm.ServiceSpec) { s.Labels = nil })
	wantReplicas("by hand from now on", 3)
}

func TestADeployKeepsTheAutoscalersCount(t *testing.T) {
	for _, tt := range []struct {
		name     string
		replicas uint64
		dir      string
		isOurs   bool
		want     uint64
	}{
		{"the same file", 2, "", true, 5},
		{"a changed file", 2, "/new", true, 5},
		{"a changed file, by Docker's client", 2, "/new", false, 5},
		{"the default", 1, "", true, 5},
		{"another count", 3, "", true, 3},
		{"scaled to the file's count", 2, "", false, 2},
	} {
		r := newReleases(t)
		file := func(replicas uint64, dir string) swarm.ServiceSpec {
			s := autoscaledSpec(replicas, "max=8", "cpu=50")
			s.Labels[cluster.LabelStack], s.TaskTemplate.ContainerSpec.Dir = "shop", dir
			return s
		}
		mustCreate(t, r.control, file(2, ""))
		plantest.Change(r.Swarm, r.service("web").ID, func(s *cluster.Service) {
			s.Scale = &cluster.ScaleStatus{Replicas: 5}
		})

		_, err := r.control.UpdateService(t.Context(), "web", r.service("web").Version.Index,
			file(tt.replicas, tt.dir), control.UpdateOptions{IfChanged: tt.isOurs})
		if got := r.service("web").Replicas(); got != tt.want || err != nil {
			t.Errorf("%s: got %d replicas and %v, want %d", tt.name, got, err, tt.want)
		}
	}
}
