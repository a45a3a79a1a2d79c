package httpapi_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
)

// engineHandler returns the API of a node that is in no swarm.
func engineHandler(e engine.Engine) http.Handler {
	return httpapi.New(apitest.Config(e, apitest.NewSwarm(apitest.Outside)))
}

func swarmHandler(s *apitest.Swarm) http.Handler {
	return httpapi.New(apitest.Config(apitest.NewEngine(), s))
}

// runContainer starts a container named "box" from hello:1. Package fake explains the script.
func runContainer(t *testing.T, e engine.Engine, script string, config container.Config) {
	t.Helper()
	config.Image, config.Cmd = "hello:1", []string{script}
	if _, _, err := e.Create(t.Context(), engine.Spec{Name: "box", Config: &config}); err != nil {
		t.Fatal(err)
	}
	if err := e.Start(t.Context(), "box"); err != nil {
		t.Fatal(err)
	}
}

// createService creates a service from hello:1 and returns its ID.
func createService(t *testing.T, s *apitest.Swarm, name string, changes ...func(*swarm.ServiceSpec)) string {
	t.Helper()
	spec := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "hello:1"}},
	}
	for _, change := range changes {
		change(&spec)
	}

	created, err := s.Control.CreateService(t.Context(), spec, control.UpdateOptions{})
	if err != nil {
		t.Fatal(err)
	}

	return created.ID
}

// addTask gives a service a task on node1, whose ID is the service's name followed by "task1".
func addTask(s *apitest.Swarm, service string) {
	svc, _ := s.Store.Snapshot().ServiceByName(service)
	s.Put(&cluster.Task{ServiceName: service, Task: swarm.Task{
		ID:           service + "task1",
		ServiceID:    svc.ID,
		NodeID:       apitest.NodeID,
		Slot:         1,
		Spec:         svc.Spec.TaskTemplate,
		DesiredState: swarm.TaskStateRunning,
		Status:       swarm.TaskStatus{State: swarm.TaskStateRunning},
	}})
}

// spy is the fake engine. It notes the arguments of the last calls that leave no trace in it.
type spy struct {
	*fake.Engine
	created      engine.Spec
	purged       string
	topArgs      []string
	exec         container.ExecCreateRequest
	size         [2]uint // height and width
	written      engine.WriteOptions
	committed    engine.CommitOptions
	pulled       engine.PullOptions
	pushed       engine.PushOptions
	imported     engine.ImportOptions
	connected    *network.EndpointSettings
	disconnected string // "NETWORK CONTAINER FORCE"
}

func newSpy() *spy { return &spy{Engine: apitest.NewEngine()} }

func (s *spy) Create(ctx context.Context, spec engine.Spec) (string, []string, error) {
	s.created = spec
	return s.Engine.Create(ctx, spec)
}

func (s *spy) Purge(ctx context.Context, name string, force bool) error {
	s.purged = name
	return s.Engine.Purge(ctx, name, force)
}

func (s *spy) Top(ctx context.Context, name string, args []string) (*container.TopResponse, error) {
	s.topArgs = args
	return s.Engine.Top(ctx, name, args)
}

func (s *spy) CreateExec(ctx context.Context, name string, r container.ExecCreateRequest) (string, error) {
	s.exec = r
	return s.Engine.CreateExec(ctx, name, r)
}

func (s *spy) Resize(ctx context.Context, name string, height, width uint) error {
	s.size = [2]uint{height, width}
	return s.Engine.Resize(ctx, name, height, width)
}

func (s *spy) ResizeExec(ctx context.Context, id string, height, width uint) error {
	s.size = [2]uint{height, width}
	return s.Engine.ResizeExec(ctx, id, height, width)
}

func (s *spy) WriteFiles(ctx context.Context, name, path string, archive io.Reader, o engine.WriteOptions) error {
	s.written = o
	return s.Engine.WriteFiles(ctx, name, path, archive, o)
}

func (s *spy) Commit(ctx context.Context, name string, o engine.CommitOptions) (string, error) {
	s.committed = o
	return s.Engine.Commit(ctx, name, o)
}

func (s *spy) Pull(ctx context.Context, ref string, o engine.PullOptions, report func(jsonstream.Message)) error {
	s.pulled = o
	return s.Engine.Pull(ctx, ref, o, report)
}

func (s *spy) Push(ctx context.Context, ref string, o engine.PushOptions, report func(jsonstream.Message)) error {
	s.pushed = o
	return s.Engine.Push(ctx, ref, o, report)
}

func (s *spy) Import(ctx context.Context, r io.Reader, o engine.ImportOptions) (string, error) {
	s.imported = o
	return s.Engine.Import(ctx, r, o)
}

func (s *spy) Connect(ctx context.Context, ref, name string, settings *network.EndpointSettings) error {
	s.connected = settings
	return s.Engine.Connect(ctx, ref, name, settings)
}

func (s *spy) Disconnect(ctx context.Context, ref, name string, force bool) error {
	s.disconnected = fmt.Sprintf("%s %s %t", ref, name, force)
	return s.Engine.Disconnect(ctx, ref, name, force)
}
