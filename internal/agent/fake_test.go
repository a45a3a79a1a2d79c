package agent_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/network"
)

var (
	_ agent.Engine  = (*fakeEngine)(nil)
	_ agent.Network = (*fakeNetwork)(nil)
)

// fakeEngine keeps containers in memory and lets tests inject faults.
type fakeEngine struct {
	hasOwnFiles bool // of every container

	engine.Execs   // nil; see hookEngine
	engine.Volumes // nil

	mu         sync.Mutex
	containers map[string]*fakeContainer // by ID
	images     map[string]bool
	remote     map[string]bool // images that Pull can find
	calls      map[string]int  // by method
	serial     int

	pullTime, startTime time.Duration
	fail                func(method, name string) error // may be nil
	registrySilent      bool                            // Pull reports no progress
	starting, maxStart  int
	onStart             func(name string)
	stopCode            int    // exit code of a stopped container
	architecture        string // of every image
	logLine             string
	accepted            uint64 // connections of every container
}

type fakeContainer struct {
	id            string
	spec          engine.Spec
	state         container.State
	changed       chan struct{}
	timeout       *time.Duration // as passed to Stop
	ignoresSignal bool           // exits only when killed
}

func newFakeEngine(images ...string) *fakeEngine {
	e := &fakeEngine{
		stopCode:   143,
		containers: map[string]*fakeContainer{},
		images:     map[string]bool{},
		remote:     map[string]bool{},
		calls:      map[string]int{},
	}
	for _, i := range images {
		e.images[i], e.remote[i] = true, true
	}

	return e
}

// beginCall locks e.mu, counts the call and returns any injected fault. The caller must unlock e.mu.
func (e *fakeEngine) beginCall(method, name string) error {
	e.mu.Lock()
	e.calls[method]++
	if e.fail != nil {
		return e.fail(method, name)
	}
	return nil
}

func (e *fakeEngine) find(name string) (*fakeContainer, error) {
	for _, c := range e.containers {
		if c.id == name || c.spec.Name == name {
			return c, nil
		}
	}
	return nil, errdefs.ErrNotFound.WithMessage("No such container: " + name)
}

func (c *fakeContainer) set(s container.State) {
	c.state = s
	close(c.changed)
	c.changed = make(chan struct{})
}

func (e *fakeEngine) Create(ctx context.Context, s engine.Spec) (string, []string, error) {
	defer e.mu.Unlock()
	if err := e.beginCall("Create", s.Name); err != nil {
		return "", nil, err
	}
	if !e.images[s.Config.Image] {
		return "", nil, errdefs.ErrNotFound.WithMessage("no image " + s.Config.Image)
	}
	if _, err := e.find(s.Name); err == nil {
		return "", nil, errdefs.ErrConflict.WithMessage("the name is taken")
	}

	e.serial++
	c := &fakeContainer{id: fmt.Sprintf("c%03d", e.serial), spec: s, changed: make(chan struct{})}
	c.state.Status = container.StateCreated
	e.containers[c.id] = c
	return c.id, nil, nil
}

func (e *fakeEngine) Start(ctx context.Context, name string) error {
	err := e.beginCall("Start", name)
	if err != nil {
		e.mu.Unlock()
		return err
	}

	e.starting++
	e.maxStart = max(e.maxStart, e.starting)
	e.mu.Unlock()
	if e.startTime > 0 {
		time.Sleep(e.startTime)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.starting--
	if err := ctx.Err(); err != nil {
		return err
	}

	c, err := e.find(name)
	if err != nil {
		return err
	}

	if e.onStart != nil {
		e.onStart(c.spec.Name)
	}

	e.serial++
	s := container.State{Status: container.StateRunning, Running: true, Pid: 1000 + e.serial}
	s.StartedAt = time.Now().Format(time.RFC3339Nano)
	if c.spec.Config.Healthcheck != nil {
		s.Health = &container.Health{Status: container.Starting}
	}

	c.set(s)
	return nil
}

func (e *fakeEngine) Stop(ctx context.Context, name string, o engine.StopOptions) error {
	if err := e.beginCall("Stop", name); err != nil {
		e.mu.Unlock()
		return err
	}

	c, err := e.find(name)
	if err != nil || !c.state.Running {
		e.mu.Unlock()
		return err
	}

	c.timeout = o.Timeout
	stubborn, changed := c.ignoresSignal, c.changed
	e.mu.Unlock()
	if stubborn {
		select {
		case <-time.After(*o.Timeout):
		case <-changed: // it was killed
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	e.exit(name, container.State{ExitCode: e.stopCode})
	return nil
}

func (e *fakeEngine) Kill(_ context.Context, name, _ string) error {
	e.exit(name, container.State{ExitCode: 137})
	return nil
}

// exit makes a container exit with the given state.
func (e *fakeEngine) exit(name string, s container.State) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(name)
	if err != nil {
		panic(err)
	}
	s.Status = container.StateExited
	c.set(s)
}

func (e *fakeEngine) MoveFiles(_ context.Context, _, to string, _ engine.MoveOptions) error {
	defer e.mu.Unlock()
	return e.beginCall("MoveFiles", to)
}

func (e *fakeEngine) UpdateFolder(_ context.Context, name string, _ engine.FolderUpdate) ([]string, error) {
	defer e.mu.Unlock()
	return nil, e.beginCall("UpdateFolder", name)
}

func (e *fakeEngine) HasOwnFiles(_ context.Context, name string, _ time.Time) (bool, error) {
	defer e.mu.Unlock()
	return e.hasOwnFiles, e.beginCall("HasOwnFiles", name)
}

func (e *fakeEngine) Purge(ctx context.Context, name string, force bool) error {
	defer e.mu.Unlock()
	if err := e.beginCall("Remove", name); err != nil {
		return err
	}

	c, err := e.find(name)
	if err != nil {
		return err
	}
	if c.state.Running && !force {
		return errdefs.ErrConflict.WithMessage("it runs")
	}

	delete(e.containers, c.id)
	close(c.changed)
	return nil
}

func (e *fakeEngine) Wait(
	ctx context.Context,
	name string,
	_ container.WaitCondition,
) (<-chan engine.WaitResult, error) {
	defer e.mu.Unlock()
	if err := e.beginCall("Wait", name); err != nil {
		return nil, err
	}

	c, err := e.find(name)
	if err != nil {
		return nil, err
	}

	out := make(chan engine.WaitResult, 1)
	changed := c.changed
	if !c.state.Running {
		out <- engine.WaitResult{ExitCode: c.state.ExitCode}
		return out, nil
	}

	go func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				out <- engine.WaitResult{Err: ctx.Err()}
				return
			}

			e.mu.Lock()
			running, code := c.state.Running && e.containers[c.id] == c, c.state.ExitCode
			changed = c.changed
			e.mu.Unlock()
			if !running {
				out <- engine.WaitResult{ExitCode: code}
				return
			}
		}
	}()
	return out, nil
}

// Measure reports half a CPU and 48 MiB of memory.
func (e *fakeEngine) Measure(context.Context, string) (usage.Counters, error) {
	c := usage.EmptyCounters()
	c[usage.CPUSeconds] = float64(time.Now().UnixMilli()) / 2000
	c[usage.MemoryBytes] = 48 << 20
	return c, nil
}

func (e *fakeEngine) Inspect(ctx context.Context, name string) (*container.InspectResponse, error) {
	defer e.mu.Unlock()
	if err := e.beginCall("Inspect", name); err != nil {
		return nil, err
	}

	c, err := e.find(name)
	if err != nil {
		return nil, err
	}

	s := c.state
	return &container.InspectResponse{
		ID:         c.id,
		Name:       "/" + c.spec.Name,
		Image:      c.spec.Config.Image,
		State:      &s,
		Config:     c.spec.Config,
		HostConfig: c.spec.HostConfig,
	}, nil
}

func (e *fakeEngine) List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error) {
	defer e.mu.Unlock()
	if err := e.beginCall("List", ""); err != nil {
		return nil, err
	}

	var out []container.Summary
	for _, id := range slices.Sorted(maps.Keys(e.containers)) {
		c := e.containers[id]
		if _, ok := c.spec.Config.Labels[o.Filters["label"][0]]; ok && (o.All || c.state.Running) {
			out = append(out, container.Summary{ID: id, Labels: c.spec.Config.Labels, State: c.state.Status})
		}
	}

	return out, nil
}

func (e *fakeEngine) Pull(
	ctx context.Context,
	ref string,
	_ engine.PullOptions,
	report func(jsonstream.Message),
) error {
	err := e.beginCall("Pull", ref)
	e.mu.Unlock()
	if err != nil {
		return err
	}

	if !e.registrySilent {
		report(jsonstream.Message{Status: "Pulling"})
	}

	select {
	case <-time.After(e.pullTime):
	case <-ctx.Done():
		return ctx.Err()
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.remote[ref] {
		return ledger.Errorf(engine.ErrNoManifest, "manifest unknown")
	}

	e.images[ref] = true
	return nil
}

func (e *fakeEngine) InspectImage(
	ctx context.Context,
	ref string,
	_ *ocispec.Platform,
) (*image.InspectResponse, error) {
	defer e.mu.Unlock()
	if err := e.beginCall("InspectImage", ref); err != nil {
		return nil, err
	}
	if !e.images[ref] {
		return nil, errdefs.ErrNotFound.WithMessage("No such image: " + ref)
	}
	return &image.InspectResponse{ID: ref, Os: "linux", Architecture: e.architecture}, nil
}

func (e *fakeEngine) WaitHealth(
	ctx context.Context,
	name string,
	known container.HealthStatus,
) (container.HealthStatus, error) {
	for {
		if err := e.beginCall("WaitHealth", name); err != nil {
			e.mu.Unlock()
			return "", err
		}

		c, err := e.find(name)
		if err != nil {
			e.mu.Unlock()
			return "", err
		}

		now, changed := container.NoHealthcheck, c.changed
		if c.state.Health != nil {
			now = c.state.Health.Status
		}
		e.mu.Unlock()

		if now != known {
			return now, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// ProbeHealth passes, unless the call is made to fail.
func (e *fakeEngine) ProbeHealth(_ context.Context, name string, countsPass bool) (*container.HealthcheckResult, error) {
	err := e.beginCall("ProbeHealth", name)
	e.mu.Unlock()
	if err != nil {
		return &container.HealthcheckResult{Start: time.Now(), ExitCode: 1, Output: err.Error()}, nil
	}

	if countsPass {
		e.setHealth(name, container.Healthy)
	}
	return &container.HealthcheckResult{Start: time.Now()}, nil
}

func (e *fakeEngine) Contacts(context.Context, string) (engine.Contacts, error) {
	return engine.Contacts{Accepted: e.accepted}, nil
}

func (e *fakeEngine) Activity(context.Context, string) (engine.Activity, error) {
	return engine.Activity{}, nil
}

// Logs delivers e.logLine for every container.
func (e *fakeEngine) Logs(_ context.Context, _ string, _ engine.LogOptions, each func(engine.LogLine) error) error {
	return each(engine.LogLine{Line: []byte(e.logLine)})
}

// Events delivers no events.
func (e *fakeEngine) Events(ctx context.Context) <-chan engine.Event {
	events := make(chan engine.Event)
	context.AfterFunc(ctx, func() { close(events) })
	return events
}

// setFaults installs a function that decides which calls fail. If it is nil, none do.
func (e *fakeEngine) setFaults(f func(method, name string) error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.fail = f
}

// setHealth sets a container's health.
func (e *fakeEngine) setHealth(name string, s container.HealthStatus) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(name)
	if err != nil {
		panic(err)
	}

	st := c.state
	st.Health = &container.Health{Status: s}
	c.set(st)
}

// get returns a copy of a container, or nil if it does not exist.
func (e *fakeEngine) get(name string) *fakeContainer {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(name)
	if err != nil {
		return nil
	}

	return &fakeContainer{
		id:      c.id,
		spec:    c.spec,
		state:   c.state,
		timeout: c.timeout,
	}
}

func (e *fakeEngine) count(method string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.calls[method]
}

func (e *fakeEngine) running() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := 0
	for _, c := range e.containers {
		if c.state.Running {
			n++
		}
	}

	return n
}

// fakeNetwork records the last state that was applied.
type fakeNetwork struct {
	mu      sync.Mutex
	current network.Desired
	applied int
	err     error
}

func (n *fakeNetwork) Apply(ctx context.Context, d network.Desired) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.applied++
	if n.err == nil {
		n.current = d
	}
	return n.err
}

func (n *fakeNetwork) setError(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.err = err
}

func (n *fakeNetwork) get() network.Desired {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current
}

func (n *fakeNetwork) applyCount() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.applied
}
