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
)

func wantInvalid(t *testing.T, err error, text string) {
	t.Helper()
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a refusal with %q", err, text)
	}
}

// replaceSpec updates the service that sp names.
func replaceSpec(t *testing.T, c *control.Control, sp swarm.ServiceSpec, opts control.UpdateOptions) error {
	t.Helper()
	svc, err := c.Service(t.Context(), sp.Name, false)
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.UpdateService(t.Context(), svc.ID, svc.Version.Index, sp, opts)
	return err
}

// storeUnchecked stores a service without validation, as an older version may have.
func storeUnchecked(t *testing.T, s *store.Store, sp swarm.ServiceSpec) {
	t.Helper()
	svc := &cluster.Service{Service: swarm.Service{ID: cluster.NewID(), Spec: sp}}
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(svc.Clone()))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

func TestTaskLimit(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	create := func(sp swarm.ServiceSpec) error {
		_, err := c.CreateService(t.Context(), sp, control.UpdateOptions{})
		return err
	}
	setLimit := func(value string) error {
		sp := swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{"shoal.max-replicas": value}}}
		return c.UpdateSwarm(t.Context(), s.Snapshot().Swarm().Version.Index, sp, control.RotateFlags{})
	}

	mustCreate(t, c, spec("web", 10_000))
	wantInvalid(t, create(spec("a", 10_001)),
		"service a asks for 10001 tasks, but this swarm holds at most 10000 of one service")
	wantInvalid(t, replaceSpec(t, c, spec("web", 1e9), control.UpdateOptions{}), "shoal swarm update --max-replicas")

	huge := uint64(1e9)
	for _, j := range []*swarm.ReplicatedJob{{MaxConcurrent: &huge}, {TotalCompletions: &huge}} {
		job := spec("job", 1)
		job.Mode = swarm.ServiceMode{ReplicatedJob: j}
		wantInvalid(t, create(job), "asks for 1000000000 tasks")
	}

	large := spec("large", 1000)
	large.TaskTemplate.ContainerSpec.Env = []string{strings.Repeat("x", 1<<20)}
	wantInvalid(t, create(large), "at most 156 of a service with a spec of 1024 KiB")

	wantInvalid(t, setLimit("1000000000"), "must be a number from 1 to 1000000")
	if err := setLimit("20000"); err != nil {
		t.Fatal(err)
	}
	mustCreate(t, c, spec("a", 20_000))

	if err := setLimit("10"); err != nil {
		t.Fatal(err)
	}
	auto := spec("auto", 1, port(80, 80))
	auto.Labels = map[string]string{cluster.LabelScaleMax: "11", "shoal.autoscale.connections": "1"}
	wantInvalid(t, create(auto), "asks for 11 tasks")
}

func TestServiceOverTheLimitCanShrink(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	storeUnchecked(t, s, spec("web", 1e9))
	wantInvalid(t, replaceSpec(t, c, spec("web", 2e9), control.UpdateOptions{}), "at most 10000")

	for _, n := range []uint64{1e9, 20_000, 1} {
		if err := replaceSpec(t, c, spec("web", n), control.UpdateOptions{}); err != nil {
			t.Errorf("scaling to %d: %v", n, err)
		}
	}

	wantInvalid(t, replaceSpec(t, c, spec("web", 1), control.UpdateOptions{Rollback: "previous"}),
		"asks for 20000 tasks")
}
