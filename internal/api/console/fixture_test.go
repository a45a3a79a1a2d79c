package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/lib/usage"
)

// fixture is a console over real records and the real API, without planners. It starts with the services shop_api and
// bank_api, which run two tasks each on node1.
type fixture struct {
	t       testing.TB
	server  *Server
	store   *store.Store
	control *control.Control
	api     http.Handler
	stubs   *http.ServeMux // its routes replace those of api

	reports           map[string]*usage.Report
	ahead             time.Duration // how far the views' clock is ahead
	noLeader, noSwarm atomic.Bool
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, store: store.New(), control: control.New(nil)}
	store.NewLocal(f.store)
	f.control.Activate(&control.Manager{
		Store:       f.store,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
	})

	runs := dryrun.New(dryrun.Config{Control: f.control})
	f.api = runs.Wrap(httpapi.New(httpapi.Config{
		Control:  f.control,
		Jobs:     f.control,
		Policies: f.control,
		Stacks:   stack.New(f.control),
	}))
	f.stubs = http.NewServeMux()
	f.stubs.Handle("/", f.api)
	f.server = New(Config{
		API:     f.stubs,
		DryRuns: runs,
		Observe: f.observe,
		Client:  "/nonexistent/shoal",
	})

	f.write(store.Create(&cluster.Swarm{Level: cluster.Level}))
	f.addNode("node1")
	f.addService("shop_api", 2)
	f.addService("bank_api", 2)
	return f
}

func (f *fixture) observe() (*view.Swarm, error) {
	if f.noSwarm.Load() {
		return nil, errors.New("no swarm")
	}

	s := &view.Swarm{Records: f.store.Snapshot(), Now: time.Now().Add(f.ahead), Leader: "node1id", Reports: f.reports}
	if f.noLeader.Load() {
		s.Leader, s.NoLeaderSince = "", time.Unix(0, 0).UTC()
	}
	return s, nil
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (f *fixture) write(c store.Change) {
	must(f.store.Update(f.t.Context(), func(tx *store.Tx) error {
		tx.Write(c)
		return nil
	}))
}

// edit changes a record behind the API's back.
func edit[T cluster.Object](f *fixture, id string, change func(T)) {
	old, _ := store.Get[T](f.store.Snapshot(), id)
	record := old.Clone().(T)
	change(record)
	f.write(store.PutBoth(record))
}

func (f *fixture) addNode(name string) {
	n := &cluster.Node{Level: cluster.Level}
	n.ID, n.Description.Hostname = name+"id", name
	n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleManager, Availability: swarm.NodeAvailabilityActive}
	n.Status.State = swarm.NodeStateReady
	n.ManagerStatus = &swarm.ManagerStatus{Addr: "192.0.2.1:2377"}
	f.write(store.Create(n))
}

func newSpec(name string) (spec swarm.ServiceSpec) {
	stackName, _, _ := strings.Cut(name, "_")
	spec.Name, spec.Labels = name, map[string]string{cluster.LabelStack: stackName}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "api:1", Env: []string{"PASSWORD=hunter2"}}
	spec.TaskTemplate.ContainerSpec.Labels = spec.Labels
	return spec
}

// addService adds a service with running tasks, whose IDs are NAME-SLOT.
func (f *fixture) addService(name string, replicas uint64) {
	spec := newSpec(name)
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	must(f.control.CreateService(f.as("admin"), spec, control.UpdateOptions{}))

	s := f.service(name)
	for slot := 1; slot <= int(replicas); slot++ {
		t := &cluster.Task{ServiceName: name, SpecVersion: s.Version.Index}
		t.ID, t.Slot = fmt.Sprint(name, "-", slot), slot
		t.ServiceID, t.NodeID = s.ID, "node1id"
		t.Spec = s.Spec.TaskTemplate
		t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		f.write(store.Create(t))
	}
}

func (f *fixture) failTask(id string) {
	edit(f, id, func(t *cluster.Task) {
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 3"}, time.Now())
	})
}

func (f *fixture) service(name string) *cluster.Service {
	s, _ := f.store.Snapshot().ServiceByName(name)
	return s
}

// as returns the context of a person with the given grants, which commas separate.
func (f *fixture) as(grants string) context.Context {
	p := roles.Person{Name: "anna", Via: "password"}
	if grants != "" {
		p.Grants = must(cluster.ParseGrants(grants))
	}
	return roles.WithPerson(f.t.Context(), p)
}

func (f *fixture) request(ctx context.Context, method, path string, in any) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	f.server.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, bytes.NewReader(must(json.Marshal(in)))))
	return w
}

func (f *fixture) get(grants, path string) *httptest.ResponseRecorder {
	return f.request(f.as(grants), http.MethodGet, "/api/"+path, nil)
}

func (f *fixture) post(grants, action string, in any) *httptest.ResponseRecorder {
	return f.request(f.as(grants), http.MethodPost, "/api/actions/"+action, in)
}

func (f *fixture) preview(action string, in wire.Input) wire.Preview {
	f.t.Helper()
	return decode[wire.Preview](f.t, f.post("admin", action+"/preview", in), http.StatusOK)
}

func decode[T any](t testing.TB, w *httptest.ResponseRecorder, status int) (out T) {
	t.Helper()
	if err := json.Unmarshal(w.Body.Bytes(), &out); err != nil || w.Code != status {
		t.Fatalf("got status %d and %s (%v), want status %d", w.Code, w.Body, err, status)
	}
	return out
}

// wantText compares the printed form of got.
func wantText(t testing.TB, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("got  %v\nwant %s", got, want)
	}
}
