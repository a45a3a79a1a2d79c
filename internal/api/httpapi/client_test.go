package httpapi_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
)

// serveUnix serves h on a Unix socket until the test ends and returns its address.
func serveUnix(t *testing.T, h http.Handler) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	s := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Close()
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
	return "unix://" + path
}

// newClient connects Docker's Go client to h. The client negotiates the API version.
func newClient(t *testing.T, h http.Handler, o ...client.Opt) (*client.Client, context.Context) {
	t.Helper()
	c, err := client.New(append([]client.Opt{client.WithHost(serveUnix(t, h))}, o...)...)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	return c, ctx
}

func TestClientSystem(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "sleep", container.Config{})
	for _, image := range []string{"other:1", "other:2"} {
		if err := e.AddImage(image); err != nil {
			t.Fatal(err)
		}
		if _, _, err := e.Create(t.Context(), engine.Spec{Config: &container.Config{Image: image}}); err != nil {
			t.Fatal(err)
		}
	}

	c, ctx := newClient(t, httpapi.New(apitest.Config(e, apitest.NewSwarm(apitest.Manager))))
	p, err := c.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true})
	if err != nil || p.APIVersion != "1.57" || p.OSType != "linux" || p.SwarmStatus == nil ||
		!p.SwarmStatus.ControlAvailable {
		t.Errorf("ping %+v, %v", p, err)
	}

	v, err := c.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil || v.Version != "0.1.0" || v.APIVersion != "1.57" || v.MinAPIVersion != "1.24" {
		t.Errorf("version %+v, %v", v, err)
	}

	i, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		t.Fatal(err)
	}

	if i.Info.Name != "node1" || i.Info.Containers != 3 || i.Info.ContainersRunning != 1 || i.Info.Images != 3 ||
		i.Info.ServerVersion != "0.1.0" ||
		i.Info.Swarm.NodeID != "node1id" {
		t.Errorf("info %+v", i.Info)
	}
}

// TestClientRun follows a container from `docker run` to its removal, including the wait before the start.
func TestClientRun(t *testing.T) {
	times := map[string]time.Time{"stdout": time.Unix(1, 5), "stderr": time.Unix(2, 0)}
	e := editedLogs{apitest.NewEngine(), func(l *engine.LogLine) { l.Time = times[l.Stream] }}
	c, ctx := newClient(t, engineHandler(e))
	config := client.ContainerCreateOptions{Name: "box", Config: &container.Config{
		Image: "other:1",
		Cmd:   []string{"print out; warn err; sleep"},
	}}
	_, err := c.ContainerCreate(ctx, config)
	if !errdefs.IsNotFound(err) {
		t.Fatalf("missing image: %v", err)
	}

	pull, err := c.ImagePull(ctx, "other:1", client.ImagePullOptions{})
	if err != nil {
		t.Fatal(err)
	}

	if err := pull.Wait(ctx); err != nil {
		t.Fatal(err)
	}

	if _, err := c.ContainerCreate(ctx, config); err != nil {
		t.Fatal(err)
	}

	if _, err := c.ContainerCreate(ctx, config); !errdefs.IsConflict(err) {
		t.Errorf("a name that is taken: %v", err)
	}

	// The response headers of wait must arrive before the container starts.
	wait := c.ContainerWait(ctx, "box", client.ContainerWaitOptions{Condition: container.WaitConditionNextExit})
	if _, err := c.ContainerStart(ctx, "box", client.ContainerStartOptions{}); err != nil {
		t.Fatal(err)
	}

	ls, err := c.ContainerList(ctx, client.ContainerListOptions{Filters: client.Filters{}.Add("name", "box")})
	if err != nil || len(ls.Items) != 1 || ls.Items[0].Names[0] != "/box" {
		t.Errorf("list %+v, %v", ls, err)
	}

	follow, err := c.ContainerLogs(ctx, "box", client.ContainerLogsOptions{
		ShowStdout: true,
		ShowStderr: true,
		Follow:     true,
		Timestamps: true,
		Tail:       "5",
		Since:      "1",
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := c.ContainerKill(ctx, "box", client.ContainerKillOptions{Signal: "KILL"}); err != nil {
		t.Fatal(err)
	}

	select {
	case r := <-wait.Result:
		if r.StatusCode != 137 || r.Error != nil {
			t.Errorf("wait gives %+v", r)
		}
	case err := <-wait.Error:
		t.Fatal(err)
	}

	var out, errOut bytes.Buffer
	if _, err := stdcopy.StdCopy(&out, &errOut, follow); err != nil {
		t.Fatal(err)
	}

	if diff := cmp.Diff([]string{"1970-01-01T00:00:01.000000005Z out\n", "1970-01-01T00:00:02.000000000Z err\n"},
		[]string{out.String(), errOut.String()}); diff != "" {
		t.Errorf("logs: %s", diff)
	}

	if _, err := c.ContainerRemove(ctx, "box", client.ContainerRemoveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}

	if _, err := c.ContainerInspect(ctx, "box", client.ContainerInspectOptions{}); !errdefs.IsNotFound(err) {
		t.Errorf("a removed container: %v", err)
	}
}

// A following client must see a line while the container is still running.
func TestLogsArriveSoon(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "print one; sleep", container.Config{Tty: true})
	c, ctx := newClient(t, engineHandler(e))

	r, err := c.ContainerLogs(ctx, "box", client.ContainerLogsOptions{ShowStdout: true, Follow: true})
	if err != nil {
		t.Fatal(err)
	}

	b := make([]byte, 4)
	if _, err := io.ReadFull(r, b); err != nil || string(b) != "one\n" { // raw, as it is a terminal
		t.Errorf("%q, %v", b, err)
	}

	r.Close()
}

func TestClientVolumes(t *testing.T) {
	e := newSpy()
	c, ctx := newClient(t, engineHandler(e))
	v, err := c.VolumeCreate(ctx, client.VolumeCreateOptions{Name: "data", Labels: map[string]string{"a": "b"}})
	if err != nil || v.Volume.Name != "data" || v.Volume.Driver != "local" || v.Volume.Scope != "local" ||
		v.Volume.Labels["a"] != "b" {
		t.Fatalf("create %+v, %v", v, err)
	}

	if again, err := c.VolumeCreate(ctx, client.VolumeCreateOptions{Name: "data"}); err != nil || again.Volume.Labels["a"] != "b" {
		t.Errorf("create again %+v, %v", again, err)
	}

	unnamed, err := c.VolumeCreate(ctx, client.VolumeCreateOptions{})
	if err != nil || len(unnamed.Volume.Name) != 64 {
		t.Fatalf("create without a name %+v, %v", unnamed, err)
	}

	l, err := c.VolumeList(ctx, client.VolumeListOptions{Filters: client.Filters{}.Add("label", "a=b")})
	if err != nil || len(l.Items) != 1 || l.Items[0].Name != "data" {
		t.Errorf("list %+v, %v", l, err)
	}

	if i, err := c.VolumeInspect(ctx, "data", client.VolumeInspectOptions{}); err != nil || i.Volume.Mountpoint == "" {
		t.Errorf("inspect %+v, %v", i, err)
	}

	p, err := c.VolumePrune(ctx, client.VolumePruneOptions{})
	if err != nil || len(p.Report.VolumesDeleted) != 1 || p.Report.VolumesDeleted[0] != unnamed.Volume.Name {
		t.Errorf("prune %+v, %v", p, err)
	}

	if _, err := c.VolumeRemove(ctx, "data", client.VolumeRemoveOptions{}); err != nil {
		t.Error(err)
	}

	if _, err := c.VolumeRemove(ctx, "data", client.VolumeRemoveOptions{}); !errdefs.IsNotFound(err) {
		t.Errorf("removed twice: %v", err)
	}

	if _, err := c.VolumeRemove(ctx, "data", client.VolumeRemoveOptions{Force: true}); err != nil {
		t.Errorf("forced: %v", err)
	}

	if _, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   "box",
		Config: &container.Config{Image: "hello:1"},
	}); err != nil {
		t.Fatal(err)
	}

	_, err = c.ContainerRemove(ctx, "box", client.ContainerRemoveOptions{RemoveVolumes: true})
	if err != nil || e.purged != "box" {
		t.Errorf("rm -v: %v, purged %v", err, e.purged)
	}

	old, ctx := newClient(t, engineHandler(e), client.WithAPIVersion("1.44"))
	if _, err := old.VolumeCreate(ctx, client.VolumeCreateOptions{Name: "named"}); err != nil {
		t.Fatal(err)
	}

	if p, err := old.VolumePrune(ctx, client.VolumePruneOptions{All: true}); err != nil || len(p.Report.VolumesDeleted) != 1 {
		t.Errorf("prune all %+v, %v", p, err)
	}
}

func TestClientEvents(t *testing.T) {
	e := eventFeed{live: make(chan engine.Event, 3)}
	c, ctx := newClient(t, engineHandler(e))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	r := c.Events(ctx, client.EventsListOptions{
		Filters: client.Filters{}.Add("type", "container").Add("label", "keep=yes"),
	})
	e.live <- engine.Event{Type: "image", Action: "pull", ID: "i"}
	e.live <- engine.Event{
		Type:       "container",
		Action:     "start",
		ID:         "c1",
		Attributes: map[string]string{"keep": "no"},
	}
	e.live <- engine.Event{
		Type:       "container",
		Action:     "die",
		ID:         "c2",
		Attributes: map[string]string{"keep": "yes", "exitCode": "3"},
		Time:       time.Unix(5, 7),
	}
	select {
	case m := <-r.Messages:
		if m.Actor.ID != "c2" || m.Action != "die" || m.Actor.Attributes["exitCode"] != "3" ||
			m.TimeNano != 5_000_000_007 || m.Scope != "local" {
			t.Errorf("%+v", m)
		}
	case err := <-r.Err:
		t.Fatal(err)
	}
}

// controlSpy is the real control. It notes the options of the last calls.
type controlSpy struct {
	*control.Control
	queriedRegistry bool
	updated         control.UpdateOptions
}

func (s *controlSpy) CreateService(
	ctx context.Context,
	spec swarm.ServiceSpec,
	o control.UpdateOptions,
) (*swarm.ServiceCreateResponse, error) {
	s.queriedRegistry = o.QueryRegistry
	return s.Control.CreateService(ctx, spec, o)
}

func (s *controlSpy) UpdateService(
	ctx context.Context,
	id string,
	version uint64,
	spec swarm.ServiceSpec,
	o control.UpdateOptions,
) (*swarm.ServiceUpdateResponse, error) {
	s.updated = o
	return s.Control.UpdateService(ctx, id, version, spec, o)
}

func TestClientSwarm(t *testing.T) {
	s := apitest.NewSwarm(apitest.Outside)
	seen := &controlSpy{Control: s.Control}
	config := apitest.Config(apitest.NewEngine(), s)
	config.Control = seen
	c, ctx := newClient(t, httpapi.New(config))
	_, err := c.ServiceList(ctx, client.ServiceListOptions{})
	if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), control.NotInSwarm) {
		t.Errorf("outside a swarm: %v", err)
	}

	init, err := c.SwarmInit(ctx, client.SwarmInitOptions{ListenAddr: "0.0.0.0:2377"})
	if err != nil || init.NodeID != "node1id" {
		t.Fatalf("init %+v, %v", init, err)
	}

	in, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil || in.Swarm.JoinTokens.Worker != "SWMTKN-1-w" {
		t.Errorf("inspect %+v, %v", in, err)
	}

	_, err = c.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: in.Swarm.Version, RotateWorkerToken: true})
	before, after := in.Swarm.JoinTokens, s.Store.Snapshot().Swarm().JoinTokens
	if err != nil || after.Worker == before.Worker || after.Manager != before.Manager {
		t.Errorf("tokens %+v, %v; want only the worker's to differ from %+v", after, err, before)
	}

	replicas := uint64(1)
	spec := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "hello"},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "hello:1"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
	created, err := c.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec, QueryRegistry: true})
	if err != nil || len(created.ID) != 25 || len(created.Warnings) != 0 {
		t.Fatalf("create %+v, %v", created, err)
	}

	stored, ok := s.Store.Snapshot().ServiceByName("hello")
	if !ok || stored.ID != created.ID {
		t.Fatalf("the store has %+v, want service %s", stored, created.ID)
	}

	if image := stored.Spec.TaskTemplate.ContainerSpec.Image; !strings.HasPrefix(image, "hello:1@sha256:") {
		t.Errorf("the client did not pin the image: %s", image)
	}

	if seen.queriedRegistry {
		t.Error("the server was asked to pin what the client has pinned")
	}

	spec.Labels = map[string]string{"to be": "rolled back"}
	_, err = c.ServiceUpdate(ctx, "hello", client.ServiceUpdateOptions{Version: stored.Version, Spec: spec})
	if err != nil {
		t.Fatal(err)
	}

	got, err := c.ServiceInspect(ctx, "hello", client.ServiceInspectOptions{})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := c.ServiceUpdate(ctx, "hello", client.ServiceUpdateOptions{
		Version:          got.Service.Version,
		Spec:             got.Service.Spec,
		Rollback:         "previous",
		RegistryAuthFrom: swarm.RegistryAuthFromPreviousSpec,
	}); err != nil {
		t.Fatal(err)
	}

	if seen.updated.Rollback != "previous" || seen.updated.RegistryAuthFrom != swarm.RegistryAuthFromPreviousSpec {
		t.Errorf("update options %+v", seen.updated)
	}

	ls, err := c.ServiceList(ctx, client.ServiceListOptions{Status: true})
	if err != nil || len(ls.Items) != 1 || ls.Items[0].ServiceStatus == nil {
		t.Errorf("list %+v, %v", ls, err)
	}

	addTask(s, "hello")
	tasks, err := c.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", "hello")})
	if err != nil || len(tasks.Items) != 1 {
		t.Errorf("tasks %+v, %v", tasks, err)
	}

	nodes, err := c.NodeList(ctx, client.NodeListOptions{})
	if err != nil || len(nodes.Items) != 1 || !nodes.Items[0].ManagerStatus.Leader {
		t.Errorf("nodes %+v, %v", nodes, err)
	}

	nets, err := c.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil || len(nets.Items) != 3 || nets.Items[0].Name != "bridge" {
		t.Errorf("networks %+v, %v", nets, err)
	}

	if _, err := c.ServiceRemove(ctx, "hello", client.ServiceRemoveOptions{}); err != nil {
		t.Error(err)
	}

	if _, err := c.SwarmLeave(ctx, client.SwarmLeaveOptions{}); !errdefs.IsUnavailable(err) {
		t.Errorf("leave without force: %v", err)
	}
}

// TestClientOld uses the oldest API version that Docker's client still supports.
func TestClientOld(t *testing.T) {
	c, ctx := newClient(t, engineHandler(apitest.NewEngine()), client.WithAPIVersion("1.44"))
	i, err := c.Info(ctx, client.InfoOptions{})
	if err != nil || !strings.Contains(string(i.Info.Name), "node1") {
		t.Errorf("%+v, %v", i, err)
	}
	if c.ClientVersion() != "1.44" {
		t.Errorf("client API version = %s", c.ClientVersion())
	}
}
