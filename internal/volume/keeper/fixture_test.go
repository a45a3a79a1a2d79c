package keeper

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
)

// Syncing a disk would wait for other programs' writes.
var nodesDir = flag.String("keeper.dir", "/dev/shm", "directory for the nodes' volumes")

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func waitFor(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for !done() {
		if wait.Sleep(ctx, 5*time.Millisecond) != nil {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// testSwarm has real keepers, stores and links. The test plays the managers, and containers only mount volumes.
type testSwarm struct {
	t       *testing.T
	dir     string
	a, b    *testNode
	addrs   sync.Map     // node ID to the address of its listener
	ahead   atomic.Int64 // time that has passed on top of the real one
	jump    atomic.Int64 // by which swarm time is wrong
	noLease atomic.Bool

	previewEnded atomic.Bool

	mu         sync.Mutex
	unused     bool // no service mounts the volumes
	scaledAway bool
	usedUntil  time.Time
	images     []protocol.Image           // which no node can pull
	records    map[string]*cluster.Volume // by ID, which is also the name
}

type testNode struct {
	engine.Execs // set by the tests of backups

	swarm *testSwarm
	cfg   Config
	dir   string
	stop  func()

	store   *volume.Store
	keeper  *Keeper  // guarded by swarm.mu
	cut     bool     // from the managers; guarded by swarm.mu
	running sync.Map // container name to its mount points

	starting atomic.Bool  // containers have not passed their health check
	refusing atomic.Bool  // the managers take no reports, and allow no sweep
	readTime atomic.Int64 // how long a freeze has to last
	onFreeze atomic.Pointer[func(names []string) error]
}

// newSwarm returns a swarm whose node a is the home of the volume db, which holds "1".
func newSwarm(t *testing.T) *testSwarm {
	s := newEmptySwarm(t)
	s.addVolume("db")
	return s
}

func newEmptySwarm(t *testing.T) *testSwarm {
	t.Parallel()
	return newSwarmIn(t, *nodesDir)
}

// newSwarmIn returns a swarm without volumes, whose nodes have their data below dir.
func newSwarmIn(t *testing.T, dir string) *testSwarm {
	ca, err := pki.NewAuthority(time.Now().Add(-time.Hour))
	must(t, err)

	s := &testSwarm{t: t, dir: dir, records: map[string]*cluster.Volume{}}
	s.a, s.b = s.newNode(ca, "a"), s.newNode(ca, "b")
	s.a.start()
	s.b.start()
	return s
}

func (s *testSwarm) newNode(ca *cluster.Authority, id string) *testNode {
	key, csr, err := pki.NewRequest()
	must(s.t, err)
	peer := pki.Peer{SwarmID: "sw", NodeID: id, Role: swarm.NodeRoleWorker}
	cert, err := pki.Sign(ca, csr, peer, time.Hour, time.Now())
	must(s.t, err)
	identity, err := pki.NewIdentity(key, cert, ca.Cert)
	must(s.t, err)

	dir, err := os.MkdirTemp(s.dir, "keeper")
	must(s.t, err)
	s.t.Cleanup(func() { os.RemoveAll(dir) })

	n, began := &testNode{swarm: s, dir: dir}, time.Now()
	s.addrs.Store(id, "")
	listen := func() (net.Listener, error) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err == nil {
			s.addrs.Store(id, l.Addr().String())
		}
		return l, err
	}
	n.cfg = Config{
		NodeID:   id,
		Identity: pki.NewHolder(identity),
		Engine:   n,
		Manager:  n,
		Port:     link.NewPort(listen, pki.NewHolder(identity), slog.New(slog.DiscardHandler)),
		Dial: func(_ context.Context, node string) (net.Conn, error) {
			addr, _ := s.addrs.Load(node)
			return net.Dial("tcp", addr.(string))
		},
		FetchImage: func(context.Context, protocol.Image) error { return errdefs.ErrNotFound },
		Now:        func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load() + s.jump.Load())) },
		Uptime:     func() time.Duration { return time.Since(began) + time.Duration(s.ahead.Load()) },
		Log:        slog.New(slog.DiscardHandler),
	}

	return n
}

// start starts the node's daemon, or restarts it.
func (n *testNode) start() {
	if n.stop != nil {
		n.stop()
	}

	var err error
	n.store, err = volume.Open(n.dir, func(string, string, map[string]string) {}, nil)
	must(n.swarm.t, err)

	k := New(n.cfg)
	ctx, cancel := context.WithCancel(n.swarm.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = k.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
	n.swarm.t.Cleanup(n.stop)
	n.swarm.change(func() { n.keeper = k })
}

// change calls f under the lock, and sends the nodes their records.
func (s *testSwarm) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	f()
	for _, n := range []*testNode{s.a, s.b} {
		var list []protocol.Volume
		for _, v := range s.records {
			if slices.Contains(v.Nodes(), n.cfg.NodeID) {
				list = append(list, protocol.Volume{
					Volume:     *v.Clone().(*cluster.Volume),
					HomeAddr:   v.Home,
					InUse:      !s.unused,
					ScaledAway: s.scaledAway,
					Images:     s.images,
					UsedUntil:  s.usedUntil,
				})
				list[len(list)-1].Place.Name = "offsite"
			}
		}

		if n.keeper != nil && !n.cut {
			n.keeper.Assign(list)
		}
	}
}

func (s *testSwarm) update(f func(v *cluster.Volume)) {
	s.change(func() {
		for _, v := range s.records {
			f(v)
		}
	})
}

func (s *testSwarm) addVolume(name string) {
	s.a.write(name, "1")
	s.change(func() {
		s.records[name] = &cluster.Volume{ID: name, Name: name, Home: "a", Epoch: 1, Reports: map[string]report{}}
	})
	s.a.waitUsable(name)
}

func (s *testSwarm) beginMove(to *testNode, source cluster.MoveSource) {
	id := cluster.NewID()
	s.update(func(v *cluster.Volume) {
		v.Moving = &cluster.VolumeMove{ID: id, To: to.cfg.NodeID, Source: source, Step: cluster.StepCopying}
	})
}

func (s *testSwarm) lastStep(to *testNode) {
	to.waitReport("the target has caught up", func(r report) bool { return r.Done != "" })
	s.update(func(v *cluster.Volume) { v.Moving.Step = cluster.StepLast })
	to.waitReport("the last step is done", func(r report) bool { return r.Done == cluster.StepLast })
}

func (s *testSwarm) commit(to *testNode) {
	s.update(func(v *cluster.Volume) {
		former := cluster.FormerHome{Node: v.Home, Epoch: v.Epoch, HandedOver: v.Moving.Source == cluster.SourceHome}
		v.Former = append(v.Former, former)
		v.Home, v.Moving, v.CopyOn = v.Moving.To, nil, nil
		v.Epoch++
	})
	to.waitUsable("db")
}

func (s *testSwarm) move(to *testNode, source cluster.MoveSource) {
	s.beginMove(to, source)
	s.lastStep(to)
	s.commit(to)
}

func (s *testSwarm) copyToB(every time.Duration) {
	s.update(func(v *cluster.Volume) { v.CopyOn, v.Settings.Every = []string{"b"}, every })
	s.b.waitReport("there is a copy", func(r report) bool { return r.CopyEpoch == 1 })
}

type report = cluster.VolumeReport

func (n *testNode) waitReport(what string, done func(report) bool) {
	n.swarm.t.Helper()
	waitFor(n.swarm.t, what, func() bool {
		n.swarm.mu.Lock()
		defer n.swarm.mu.Unlock()

		v := n.swarm.records["db"]
		r := v.Reports[n.cfg.NodeID]
		return r.Epoch == v.Epoch && (r.Move == "" || v.Moving != nil && r.Move == v.Moving.ID) && done(r)
	})
}

func (n *testNode) waitUsable(name string) {
	n.swarm.t.Helper()
	waitFor(n.swarm.t, name+" is usable", func() bool { return n.keeper.checkUsable([]string{name}) == nil })
}

func (n *testNode) write(name, content string) {
	r := volumetypes.CreateRequest{Name: name, Labels: map[string]string{"from": n.cfg.NodeID}}
	v, err := n.store.Create(n.swarm.t.Context(), r)
	must(n.swarm.t, err)
	must(n.swarm.t, os.WriteFile(v.Mountpoint+"/f", []byte(content), 0o600))
}

func (n *testNode) wantContent(name, want string) {
	n.swarm.t.Helper()
	if got, err := os.ReadFile(filepath.Join(n.dir, name, "_data/f")); string(got) != want {
		n.swarm.t.Fatalf("%s on node %s holds %q, want %q: %v", name, n.cfg.NodeID, got, want, err)
	}
}

// run starts a container, which is a task unless it is named "plain".
func (n *testNode) run(name string, volumes ...string) error {
	var points []container.MountPoint
	for _, v := range volumes {
		points = append(points, container.MountPoint{Type: mount.TypeVolume, Name: v})
	}

	err := n.store.Mount(n.swarm.t.Context(), name, points)
	if err == nil {
		n.running.Store(name, points)
	}
	return err
}

func (n *testNode) VolumeStore() *volume.Store { return n.store }

func (n *testNode) Stop(_ context.Context, name string, _ engine.StopOptions) error {
	if points, ok := n.running.LoadAndDelete(name); ok {
		return n.store.Unmount(name, points.([]container.MountPoint))
	}
	return nil
}

func (n *testNode) Inspect(_ context.Context, name string) (*container.InspectResponse, error) {
	if _, ok := n.running.Load(name); !ok {
		return nil, errdefs.ErrNotFound
	}

	c := &container.InspectResponse{ID: name, Name: "/" + name, State: &container.State{Running: true}}
	if n.starting.Load() {
		c.State.Health = &container.Health{Status: container.Starting}
	}

	c.Config = &container.Config{}
	if name != "plain" {
		service, side, _ := strings.Cut(name, ".")
		c.Config.Labels = map[string]string{labelTaskID: name, labelServiceName: service, cluster.LabelSide: side}
	}
	return c, nil
}

func (n *testNode) FreezeVolumes(ctx context.Context, names []string, limit time.Duration, read readFunc) error {
	if limit < time.Duration(n.readTime.Load()) {
		return context.DeadlineExceeded
	}
	if hook := n.onFreeze.Load(); hook != nil {
		if err := (*hook)(names); err != nil {
			return err
		}
	}
	return read(ctx)
}

type readFunc = func(context.Context) error

func (n *testNode) LeaseVolume(_ context.Context, name string, end time.Time) error {
	_, err := n.store.SetLease(name, end)
	return err
}

// RoundTrip answers as a manager that relays nothing.
func (n *testNode) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.URL.Path == protocol.PathLease && !n.swarm.noLease.Load() ||
		r.URL.Path == protocol.PathSweepPreview && n.swarm.previewEnded.Load() ||
		r.URL.Path == protocol.PathSweep && !n.refusing.Load() {
		return w.Result(), nil
	}

	var req protocol.StatusRequest
	if r.URL.Path != protocol.PathStatus || n.refusing.Load() || protocol.DecodeRequest(w, r, &req) != nil {
		return nil, errors.New("refused")
	}

	n.swarm.update(func(v *cluster.Volume) {
		if reported, ok := req.Nodes[0].Volumes[v.ID]; ok {
			v.Reports[n.cfg.NodeID] = reported
		}
	})
	return w.Result(), nil
}
