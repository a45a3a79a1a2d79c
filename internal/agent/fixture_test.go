package agent_test

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/agent/agenttest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/lib/httppipe"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/network/sockets"
)

const pinnedImage = "hello:1@sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"

// fixture is a swarm of one leader and one worker, "n1".
type fixture struct {
	diskFault func() usage.DiskFault
	processes []agent.Process // of every container

	agent *agent.Agent // the latest of startAgent

	t            *testing.T
	store        *store.Store
	srv          *dispatch.Server
	eng          *fakeEngine
	net          *fakeNetwork
	dir          string
	customEngine agent.Engine // replaces eng if not nil
	diskFull     atomic.Int64 // result of Host.DiskFull
	diskFilled   chan struct{}
	hasGPU       atomic.Bool   // whether Host.Describe lists one
	counterReads atomic.Uint64 // number of Host.Connections calls
	// firewallWarning holds the result of Host.FirewallWarning.
	firewallWarning atomic.Value

	sockets     atomic.Value // a string with the addresses for Host.ListSockets
	socketReads atomic.Int64
	resets      atomic.Int64                         // number of Config.ResetConnection calls
	connections atomic.Pointer[[]sockets.Connection] // of every container
	forwards    atomic.Bool                          // result of Host.Accepts
	outbound    func() sockets.Outbound              // result of Host.ReadOutbound; may be nil
	site        http.HandlerFunc                     // answers the requests to any container
	wentDown    atomic.Bool                          // result of Config.WentDown

	secretDriver func(context.Context, *cluster.Secret, *cluster.Task) ([]byte, error)
	listens      func(pid int) (bool, error) // overrides Host.Listens if not nil

	mu      sync.Mutex
	handler http.Handler                              // the manager that the agent connects to
	wrap    func(http.RoundTripper) http.RoundTripper // applied to each new connection
	link    *linktest.Link                            // the latest connection
	dials   int
	down    bool // dials fail
	refused bool // the manager turns the node away
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t:     t,
		store: store.New(),
		eng:   newFakeEngine("hello:1", pinnedImage),
		net:   &fakeNetwork{},
		dir:   t.TempDir(),
	}
	store.NewLocal(f.store)
	f.update(func(tx *store.Tx) {
		tx.Write(store.Create(&cluster.Swarm{Epoch: 1}))
		n := &cluster.Network{}
		n.ID = "net"
		n.Spec.Name = "ingress"
		n.Spec.Ingress = true
		n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/16")}}}
		n.DriverState.Options = map[string]string{"com.docker.network.driver.overlay.vxlanid_list": "4096"}
		tx.Write(store.Create(n))
		for i, id := range []string{"n1", "n2"} {
			n := &cluster.Node{Index: uint16(i + 1)}
			n.ID, n.Spec.Role = id, swarm.NodeRoleWorker
			n.DataPathAddr = netip.AddrFrom4([4]byte{198, 18, 0, byte(i + 1)})
			n.IngressAddr = netip.AddrFrom4([4]byte{10, 0, 200, byte(i + 1)})
			tx.Write(store.Create(n))
		}
	})
	f.srv = dispatch.New(dispatch.Config{
		Store: f.store, NodeID: "m1", DataPathPort: 4789,
		Leader: func() (http.RoundTripper, bool, error) { return nil, true, nil },
		FetchSecret: func(ctx context.Context, s *cluster.Secret, _ *cluster.Service, t *cluster.Task) ([]byte, error) {
			return f.secretDriver(ctx, s, t)
		},
	})
	f.srv.BecomeLeader()
	f.handler = f.srv.Handler()
	runInBackground(t, f.srv.Run)
	return f
}

// runInBackground runs fn until the returned function is called or the test ends.
func runInBackground(t *testing.T, fn func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := fn(ctx); err != nil {
			t.Error(err)
		}
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		<-done
	})
	t.Cleanup(stop)
	return stop
}

// startAgent starts an agent on the fixture's engine.
func (f *fixture) startAgent() (stop func()) {
	eng := agent.Engine(f.eng)
	if f.customEngine != nil {
		eng = f.customEngine
	}

	a := agent.New(agent.Config{
		NodeID:     "n1",
		Addr:       "198.18.0.1",
		Engine:     eng,
		Network:    f.net,
		StateDir:   f.dir,
		Host:       fixtureHost{agenttest.NamedHost("host1"), f},
		Membership: agenttest.ConnectFunc(f.connect),
		Parallel:   4,
		DiskFault:  f.diskFault,
		DiskFilled: f.diskFilled,
		WentDown:   func(time.Time) bool { return f.wentDown.Load() },

		ListProcesses: func(int, string) []agent.Process {
			f.eng.mu.Lock()
			defer f.eng.mu.Unlock()
			return slices.Clone(f.processes)
		},
		DialTask: func(context.Context, netip.AddrPort) (net.Conn, error) {
			return httppipe.Dial(&http.Server{Handler: f.site}), nil
		},
		ResetConnection: func(int, sockets.Connection) error {
			f.resets.Add(1)
			return nil
		},
		ListConnections: func(int) ([]sockets.Connection, error) {
			return append([]sockets.Connection{}, *cmp.Or(f.connections.Load(), &[]sockets.Connection{})...), nil
		},
	})
	f.agent = a
	return runInBackground(f.t, a.Run)
}

// fixtureHost returns the values that the test has set.
type fixtureHost struct {
	agenttest.Host
	fixture *fixture
}

func (h fixtureHost) DiskFull() int { return int(h.fixture.diskFull.Load()) }

func (h fixtureHost) Describe(ctx context.Context) swarm.NodeDescription {
	d := h.Host.Describe(ctx)
	if h.fixture.hasGPU.Load() {
		d.Engine.Plugins = []swarm.PluginDescription{{Type: cluster.PluginGPU, Name: "nvidia.com/gpu=0"}}
	}
	return d
}

func (h fixtureHost) Listens(pid int) (bool, error) {
	if h.fixture.listens == nil {
		return true, nil
	}

	return h.fixture.listens(pid)
}

func (h fixtureHost) ListSockets(int) (list []netip.AddrPort, err error) {
	h.fixture.socketReads.Add(1)
	addresses, _ := h.fixture.sockets.Load().(string)
	for socket := range strings.FieldsSeq(addresses) {
		list = append(list, netip.MustParseAddrPort(socket))
	}
	return list, nil
}

func (h fixtureHost) ReadOutbound(int) (sockets.Outbound, error) {
	if h.fixture.outbound == nil {
		return sockets.Outbound{}, nil
	}
	return h.fixture.outbound(), nil
}

func (h fixtureHost) Accepts(context.Context, netip.AddrPort) bool { return h.fixture.forwards.Load() }

// Connections counts ten more with each call.
func (h fixtureHost) Connections() (map[netip.Addr]uint64, error) {
	return map[netip.Addr]uint64{netip.MustParseAddr("10.0.0.9"): h.fixture.counterReads.Add(1) * 10}, nil
}

func (h fixtureHost) FirewallWarning() string {
	warning, _ := h.fixture.firewallWarning.Load().(string)
	return warning
}

func (f *fixture) connect(ctx context.Context) (agent.Session, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dials++
	if f.refused {
		return agent.Session{}, agent.ErrRefused
	}
	if f.down {
		return agent.Session{}, errors.New("connection refused")
	}

	l := linktest.Dial(f.t, f.handler, link.Peer{SwarmID: "s", NodeID: "n1", Role: swarm.NodeRoleWorker})
	f.link = l
	rt := http.RoundTripper(l)
	if f.wrap != nil {
		rt = f.wrap(rt)
	}

	return agent.Session{RoundTripper: rt, Done: l.Done(), Close: l.Close}, nil
}

func (f *fixture) dialCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dials
}

// setManager makes h the manager from the next connection on.
func (f *fixture) setManager(h http.Handler) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handler = h
}

func (f *fixture) setDown(down bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.down = down
	if down && f.link != nil {
		f.link.Close()
	}
}

func (f *fixture) update(fn func(*store.Tx)) {
	f.t.Helper()
	if _, err := f.store.Update(context.Background(), func(tx *store.Tx) error { fn(tx); return nil }); err != nil {
		f.t.Fatal(err)
	}
}

// newTask returns a task assigned to n1. Unless addr is 0, it has the mesh address 10.0.0.addr.
func newTask(id string, addr byte) *cluster.Task {
	t := &cluster.Task{ServiceName: "web"}
	t.ID = id
	t.ServiceID = "svc"
	t.Slot = 1
	t.NodeID = "n1"
	t.DesiredState = swarm.TaskStateRunning
	t.Status.State = swarm.TaskStateAssigned
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	if addr > 0 {
		t.NetworksAttachments = []swarm.NetworkAttachment{{
			Network:   swarm.Network{ID: "net"},
			Addresses: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, addr}), 16)},
		}}
	}

	return t
}

func (f *fixture) createTasks(tasks ...*cluster.Task) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		for _, t := range tasks {
			tx.Write(store.Create(t))
		}
	})
}

// setDesired sets a task's desired state and marks it as released by the load balancers.
func (f *fixture) setDesired(id string, s swarm.TaskState) {
	f.t.Helper()
	f.updateTask(id, func(t *cluster.Task) { t.DesiredState, t.Released = s, true })
}

func (f *fixture) updateTask(id string, edit func(*cluster.Task)) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		t, _ := store.Get[*cluster.Task](tx.Snapshot, id)
		t = t.Clone().(*cluster.Task)
		edit(t)
		tx.Write(store.PutSpec(t))
	})
}

func (f *fixture) deleteTask(id string) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		t, _ := store.Get[*cluster.Task](tx.Snapshot, id)
		tx.Write(store.Delete(t))
	})
}

func (f *fixture) status(id string) swarm.TaskStatus {
	f.t.Helper()
	return f.task(id).Status
}

func (f *fixture) task(id string) *cluster.Task {
	f.t.Helper()
	t, ok := store.Get[*cluster.Task](f.store.Snapshot(), id)
	if !ok {
		f.t.Fatalf("no task %s", id)
	}
	return t
}

// waitForState waits until the task is in the given state and returns its status.
func (f *fixture) waitForState(id string, want swarm.TaskState) swarm.TaskStatus {
	f.t.Helper()
	f.waitUntil(string("task "+id+" is "+string(want)), func() bool { return f.status(id).State == want })
	return f.status(id)
}

// waitUntil waits up to a minute for ok to return true.
func (f *fixture) waitUntil(what string, ok func() bool) {
	f.t.Helper()
	for range 60_000 {
		synctest.Wait()
		if ok() {
			return
		}

		time.Sleep(time.Millisecond)
	}

	t, _ := store.Get[*cluster.Task](f.store.Snapshot(), "a")
	f.t.Fatalf("not within a minute: %s (task a: %+v)", what, t)
}

// settle advances the fake clock by d and waits until all goroutines are blocked.
func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func containerName(id string) string { return "web.1." + id }
