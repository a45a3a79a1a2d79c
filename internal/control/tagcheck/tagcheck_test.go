package tagcheck_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

// fakeRegistry gives every tag one digest. The repository "private" needs a login.
type fakeRegistry struct {
	control.Registries

	mu       sync.Mutex
	version  string
	err      error
	requests int
}

func (r *fakeRegistry) Resolve(_ context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.requests++
	if strings.Contains(ref, "private") && (auth == nil || auth.Username == "") {
		return "", errdefs.ErrNotFound.WithMessage("pull access denied")
	}
	return digest.FromString(r.version), r.err
}

// world is a leader without planners, so an update is over as soon as it is written.
type world struct {
	*testing.T
	store    *store.Store
	control  *control.Control
	registry *fakeRegistry
	endTerm  func()
}

func runWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, store: store.New(), registry: &fakeRegistry{version: "v1"}}
		store.NewLocal(w.store)
		node, sw := &cluster.Node{Level: cluster.Level}, &cluster.Swarm{}
		node.ID, sw.ID = "node", "swarm"
		w.write(store.Create(node), store.Create(sw))

		w.control = control.New(w.registry)
		w.control.Activate(&control.Manager{Store: w.store, ReadBarrier: func(context.Context) error { return nil }})
		w.beginTerm()
		defer func() { w.endTerm() }()

		test(w)
	})
}

func (w *world) beginTerm() {
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	checker := &tagcheck.Checker{
		Store:   w.store,
		Tags:    w.control,
		Updates: stack.New(w.control),
		Log:     slog.New(slog.DiscardHandler),
	}
	running.Go(func() { checker.Run(ctx) })
	w.endTerm = func() {
		cancel()
		running.Wait()
	}
}

func (w *world) check(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) write(changes ...store.Change) {
	w.check(w.store.Update(w.Context(), func(tx *store.Tx) error {
		for _, c := range changes {
			tx.Write(c)
		}
		return nil
	}))
}

// create adds a service at v1. A name that ends in "-user" gives it a login.
func (w *world) create(name, tag, check, action string) {
	w.Helper()
	var spec swarm.ServiceSpec
	spec.Name = name
	spec.Labels = map[string]string{cluster.LabelImageCheck: check, cluster.LabelImageAction: action}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: tag + "@" + digest.FromString("v1").String()}

	var login string
	if strings.HasSuffix(name, "-user") {
		login, _ = authconfig.Encode(registry.AuthConfig{Username: "ada", Password: "secret"})
	}
	w.check(w.control.CreateService(w.Context(), spec, control.UpdateOptions{EncodedAuth: login}))
	synctest.Wait()
}

func (w *world) service(name string) *cluster.Service {
	s, _ := w.store.Snapshot().ServiceByName(name)
	return s.Clone().(*cluster.Service)
}

func (w *world) rollBack(name string) {
	w.Helper()
	s := w.service(name)
	options := control.UpdateOptions{Rollback: "previous"}
	w.check(w.control.UpdateService(w.Context(), name, s.Version.Index, s.Spec, options))
	w.setUpdateState(name, swarm.UpdateStateRollbackCompleted)
}

func (w *world) setUpdateState(name string, state swarm.UpdateState) {
	s := w.service(name)
	s.UpdateStatus = &swarm.UpdateStatus{State: state}
	w.write(store.PutState(s))
}

// serve has the registry answer so for a time, and returns how often it was asked.
func (w *world) serve(version string, err error, d time.Duration) int {
	w.registry.mu.Lock()
	w.registry.version, w.registry.err, w.registry.requests = version, err, 0
	w.registry.mu.Unlock()

	_ = wait.Sleep(w.Context(), d)
	synctest.Wait()

	w.registry.mu.Lock()
	defer w.registry.mu.Unlock()
	return w.registry.requests
}

func (w *world) wantVersion(name, version string) {
	w.Helper()
	if !strings.HasSuffix(cluster.ImageOf(&w.service(name).Spec), digest.FromString(version).String()) {
		w.Fatalf("%s does not have %s at %s", name, version, time.Now().Format(time.DateTime))
	}
}

func (w *world) wantExplained(name, want string) {
	w.Helper()
	got := strings.Join(w.service(name).ExplainTag(w.store.Snapshot().Swarm(), w.store.Now()), "\n")
	if !strings.Contains(got, want) {
		w.Errorf("%s is explained as %q, want %q", name, got, want)
	}
}

func TestServicesOfATagShareARequestAndChangeTogether(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "1h", "")
		w.serve("v1", nil, 20*time.Minute)
		w.create("worker", "app:1", "1h", "")

		index := w.store.Snapshot().Index()
		if n := w.serve("v1", nil, 3*time.Hour); n != 3 || w.store.Snapshot().Index() != index {
			w.Errorf("three idle checks took %d requests and %d writes", n, w.store.Snapshot().Index()-index)
		}

		w.serve("v2", nil, 40*time.Minute)
		w.wantVersion("web", "v2")
		w.wantVersion("worker", "v2")

		entries := audit.List(w.store.Snapshot(), roles.Admin("", ""), cluster.AuditQuery{})
		if len(entries) != 2 || entries[0].Via != cluster.LabelImageCheck {
			w.Errorf("the audit entries are %+v", entries)
		}
	})
}

func TestALoginIsNotLent(t *testing.T) {
	runWorld(t, func(w *world) {
		for _, name := range []string{"a-user", "b", "c-user"} {
			w.create(name, "private:1", "1h", "")
		}

		w.serve("v2", nil, time.Hour)
		w.wantVersion("a-user", "v2")
		w.wantVersion("c-user", "v2")
		w.wantVersion("b", "v1")
		w.wantExplained("b", "pull access denied")
	})
}

func TestARollbackHoldsUntilTheNextImage(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "1h", "")
		w.serve("v2", nil, time.Hour)
		w.rollBack("web")

		w.endTerm()
		w.beginTerm()
		w.serve("v2", nil, 5*time.Hour)
		w.wantVersion("web", "v1")
		w.wantExplained("web", digest.FromString("v2").String()[:19]+" was rolled back")

		w.serve("v3", nil, time.Hour)
		w.wantVersion("web", "v3")
		w.serve("v2", nil, time.Hour)
		w.wantVersion("web", "v3")
	})
}

func TestAUsersUpdateKeepsItsFailureAction(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "1h", "")
		w.serve("v2", nil, time.Hour)
		s := w.service("web")
		if got := s.FailureAction(); got != swarm.UpdateFailureActionRollback {
			w.Errorf("a check's update has the failure action %s", got)
		}

		s.Spec.TaskTemplate.ForceUpdate++
		w.check(w.control.UpdateService(w.Context(), "web", s.Version.Index, s.Spec, control.UpdateOptions{}))
		if got := w.service("web").FailureAction(); got != swarm.UpdateFailureActionPause {
			w.Errorf("a user's update has the failure action %s", got)
		}
	})
}

func TestWhatOnlyNotifiesOrIsUpdatingStays(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("told", "app:1", "1h", "notify")
		w.create("paused", "app:1", "1h", "")
		w.setUpdateState("paused", swarm.UpdateStatePaused)

		w.serve("v2", nil, time.Hour)
		w.wantVersion("told", "v1")
		w.wantVersion("paused", "v1")
		w.wantExplained("told", "is newer")
		w.wantExplained("paused", "an update was unfinished")

		w.setUpdateState("paused", swarm.UpdateStateCompleted)
		s := w.service("told")
		s.Spec.TaskTemplate.ContainerSpec.Image = "app:1@" + digest.FromString("v3").String()
		w.check(w.control.UpdateService(w.Context(), "told", s.Version.Index, s.Spec, control.UpdateOptions{}))
		if newer := w.service("told").NewerDigest(); newer != "" {
			w.Errorf("after an update by hand, %s still counts as newer", newer)
		}

		w.serve("v3", nil, time.Hour)
		w.wantVersion("paused", "v3")
	})
}

func TestAFailingRegistryIsAskedLessAndLess(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "24h", "")
		w.create("db", "db:1", "24h", "")

		down := errors.New("connection\x1b refused")
		if n := w.serve("v2", down, 25*time.Hour); n != 2*9 { // at 0, ½, 1, 2, 4, 8, 16, 31 and 46 min
			w.Errorf("%d requests in the first hour", n)
		}
		w.wantExplained("db", "have failed for 60 min: connection  refused")

		if n := w.serve("v2", &engine.RateLimitError{Wait: 2 * time.Hour}, 2*time.Hour); n != 1 {
			w.Errorf("%d requests despite Retry-After", n)
		}
		w.wantVersion("web", "v1")

		w.serve("v2", nil, time.Minute)
		w.wantVersion("web", "v2")
		w.wantExplained("db", "is checked next in")
	})
}

func TestANewLeaderMakesUpOnlyForARecentCheck(t *testing.T) {
	for gap, want := range map[time.Duration]string{5 * time.Minute: "v2", time.Hour: "v1"} {
		runWorld(t, func(w *world) {
			w.create("web", "app:1", "0 4 * * *", "") // a bubble begins at midnight
			w.endTerm()
			w.serve("v2", nil, 4*time.Hour+gap)

			w.beginTerm()
			w.serve("v2", nil, time.Minute)
			w.wantVersion("web", want)
		})
	}
}

func TestARemovedServiceIsNotChecked(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "1h", "")
		w.check(nil, w.control.RemoveService(w.Context(), "web"))
		if n := w.serve("v2", nil, 24*time.Hour); n != 0 {
			w.Errorf("%d requests", n)
		}
	})
}
