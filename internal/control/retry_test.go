package control_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/once/oncetest"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// Retrying a request whose outcome is unknown applies it at most once.
func TestRetriedCreateAppliesOnce(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	first := once.Request{ID: cluster.NewID(), Since: s.Index()}
	retry := first
	retry.Attempt = 1
	create := func(req once.Request) error {
		r, err := c.CreateService(oncetest.WithRequest(t.Context(), req), spec("web", 1), control.UpdateOptions{})
		if err == nil && r.ID != req.ID {
			t.Errorf("the service is %s, want %s", r.ID, req.ID)
		}

		return err
	}
	if err := create(retry); err != nil { // the first attempt never reached the log
		t.Fatal(err)
	}

	index := s.Index()
	if err := create(retry); err != nil || s.Index() != index {
		t.Errorf("retry of an applied create: %v, %d new entries", err, s.Index()-index)
	}

	if err := create(once.Request{ID: cluster.NewID()}); !errdefs.IsAlreadyExists(err) {
		t.Errorf("another request for the name: %v", err)
	}

	// Once the service has been removed, no attempt may bring it back.
	if err := c.RemoveService(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}

	if err := create(first); !errdefs.IsUnavailable(err) { // the abandoned first attempt arrives late
		t.Error(err)
	}

	if err := create(retry); err != nil {
		t.Error(err)
	}

	for range store.List[*cluster.Service](s.Snapshot()) {
		t.Error("the removed service was recreated")
	}

	// A retried update is also applied once, and does not fail as out of sequence.
	svc := mustCreate(t, c, spec("api", 1))
	have, err := c.Service(t.Context(), svc, false)
	if err != nil {
		t.Fatal(err)
	}

	update := once.Request{ID: cluster.NewID(), Since: s.Index(), Attempt: 1}
	for i := range 2 {
		_, err := c.UpdateService(oncetest.WithRequest(t.Context(), update), "api",
			have.Version.Index, spec("api", 2), control.UpdateOptions{})
		if err != nil {
			t.Errorf("update %d: %v", i, err)
		}
	}

	update.ID = cluster.NewID()
	_, err = c.UpdateService(oncetest.WithRequest(t.Context(), update), "api",
		have.Version.Index, spec("api", 2), control.UpdateOptions{})
	if err == nil || err.Error() != "update out of sequence" {
		t.Errorf("another update of the old version: %v", err)
	}

	if err := c.RemoveService(t.Context(), "api"); err != nil {
		t.Fatal(err)
	}

	// The same holds for secrets, configs and networks.
	for kind, createFn := range map[string]func(once.Request) (string, error){
		"secret": func(req once.Request) (string, error) {
			return c.CreateSecret(oncetest.WithRequest(t.Context(), req), swarm.SecretSpec{
				Annotations: swarm.Annotations{Name: "a"},
				Data:        []byte("x"),
			})
		},
		"config": func(req once.Request) (string, error) {
			return c.CreateConfig(oncetest.WithRequest(t.Context(), req), swarm.ConfigSpec{
				Annotations: swarm.Annotations{Name: "a"},
				Data:        []byte("x"),
			})
		},
		"network": func(req once.Request) (string, error) {
			return c.CreateNetwork(oncetest.WithRequest(t.Context(), req),
				network.CreateRequest{Name: "a", Driver: "overlay"})
		},
	} {
		req := once.Request{ID: cluster.NewID(), Since: s.Index(), Attempt: 1}
		for range 2 {
			if id, err := createFn(req); err != nil || id != req.ID {
				t.Errorf("%s %q, %v", kind, id, err)
			}
		}
	}
}

// A retried rotation returns the result of the first attempt.
func TestRetriedRotationAppliesOnce(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	pass := mustSecret(t, c, "pass")
	sp := spec("web", 1)
	sp.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{secretRef(pass, "pass", "pass")}
	web := mustCreate(t, c, sp)
	ctx := oncetest.WithRequest(t.Context(), once.Request{ID: cluster.NewID(), Since: s.Index(), Attempt: 1})
	for range 2 {
		r, err := c.RotateSecret(ctx, "pass", []byte("new"))
		if err != nil || !r.Updated || r.Version != 2 || !slices.Equal(r.Services, []string{web}) {
			t.Errorf("%+v, %v", r, err)
		}
	}

	if got := secretNames(s); !slices.Equal(got, []string{"pass", "pass.v1"}) {
		t.Errorf("secrets %v", got)
	}
}

// A retried run request returns the run that the first attempt started.
func TestRetriedRunStartsOnce(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, scheduledSpec("nightly", "=@daily"))
	ctx := oncetest.WithRequest(t.Context(), once.Request{ID: cluster.NewID(), Since: s.Index(), Attempt: 1})
	for range 2 {
		if run, err := c.RunService(ctx, "nightly"); err != nil || run != 1 {
			t.Errorf("run %d, %v", run, err)
		}
	}
}

// A slow registry stalls the first attempt while the second is rejected. The first must not succeed afterwards, even
// though the conflict is gone by then.
func TestLateAttemptIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := slowRegistry{called: make(chan struct{}), unblock: make(chan struct{})}
		c, s := controltest.New(t, reg)
		other := mustCreate(t, c, spec("web", 1))
		r := once.Request{ID: cluster.NewID(), Since: s.Index()}
		first := make(chan error, 1)
		go func() {
			_, err := c.CreateService(oncetest.WithRequest(t.Context(), r), spec("web", 1), control.UpdateOptions{QueryRegistry: true})
			first <- err
		}()
		<-reg.called
		r.Attempt = 1
		_, err := c.CreateService(oncetest.WithRequest(t.Context(), r), spec("web", 1), control.UpdateOptions{})
		if !errdefs.IsAlreadyExists(err) {
			t.Errorf("the second try: %v", err)
		}

		if err := c.RemoveService(t.Context(), other); err != nil {
			t.Error(err)
		}

		close(reg.unblock)
		if err := <-first; !errdefs.IsUnavailable(err) {
			t.Errorf("the first try: %v", err)
		}

		for range store.List[*cluster.Service](s.Snapshot()) {
			t.Error("a rejected request was applied")
		}
	})
}

type slowRegistry struct {
	control.Registries
	called, unblock chan struct{}
}

func (r slowRegistry) Distribution(
	context.Context,
	string,
	*registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	close(r.called)
	<-r.unblock
	return nil, errdefs.ErrUnavailable
}

// A manager restored from a snapshot after the first attempt cannot tell whether it was applied, so it rejects the
// retry.
func TestRetryAfterRestoreIsRejected(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	req := once.Request{ID: cluster.NewID(), Since: s.Index(), Attempt: 1}
	mustCreate(t, c, spec("other", 1))
	restoreFromSnapshot(t, s)
	_, err := c.CreateService(oncetest.WithRequest(t.Context(), req), spec("web", 1), control.UpdateOptions{})
	if !errors.Is(err, errdefs.ErrUnavailable) {
		t.Errorf("got %v", err)
	}

	req.Since = s.Index()
	if _, err := c.CreateService(oncetest.WithRequest(t.Context(), req), spec("web", 1), control.UpdateOptions{}); err != nil {
		t.Error(err)
	}
}

// restoreFromSnapshot restores a store from its own snapshot.
func restoreFromSnapshot(t *testing.T, s *store.Store) {
	t.Helper()
	var b bytes.Buffer
	if err := s.Snapshot().Persist(&b); err != nil {
		t.Fatal(err)
	}
	if err := s.Restore(&b); err != nil {
		t.Fatal(err)
	}
}
