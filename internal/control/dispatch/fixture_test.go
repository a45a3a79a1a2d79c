package dispatch_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/link/protocol"
)

// world is the test fixture: a store with a swarm's records, shared by the servers under test. Nodes whose IDs start
// with "m" are managers.
type world struct {
	t     testing.TB
	store *store.Store
}

func newWorld(t testing.TB, nodes ...string) *world {
	w := &world{t: t, store: store.New()}
	store.NewLocal(w.store)
	w.update(func(tx *store.Tx) {
		sw := &cluster.Swarm{Epoch: 1, Level: cluster.Level}
		tx.Write(store.Create(sw))
		n := &cluster.Network{}
		n.ID, n.Spec.Name, n.Spec.Ingress = "net", "ingress", true
		n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/16")}}}
		n.DriverState.Options = map[string]string{"com.docker.network.driver.overlay.vxlanid_list": "4096"}
		tx.Write(store.Create(n))
		for i, id := range nodes {
			n := &cluster.Node{Index: uint16(i + 1), Level: cluster.Level}
			n.ID, n.Spec.Role = id, swarm.NodeRoleWorker
			if id[0] == 'm' {
				n.Spec.Role = swarm.NodeRoleManager
			}

			n.DataPathAddr = netip.AddrFrom4([4]byte{198, 18, byte(i / 250), byte(i%250 + 1)})
			n.IngressAddr = netip.AddrFrom4([4]byte{10, 0, 200 + byte(i/250), byte(i%250 + 1)})
			tx.Write(store.Create(n))
		}
	})

	return w
}

func (w *world) update(fn func(*store.Tx)) {
	w.t.Helper()
	if _, err := w.store.Update(context.Background(), func(tx *store.Tx) error { fn(tx); return nil }); err != nil {
		w.t.Fatal(err)
	}
}

// newTask returns a task assigned to the node, with the nth mesh address unless n is 0.
func newTask(id, node string, n int) *cluster.Task {
	t := &cluster.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.Slot, t.NodeID, t.DesiredState = id, "svc", 1, node, swarm.TaskStateRunning
	t.Status.State = swarm.TaskStateAssigned
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	if n > 0 {
		a := netip.AddrFrom4([4]byte{10, 0, byte(n / 250), byte(n%250 + 1)})
		t.NetworksAttachments = []swarm.NetworkAttachment{{
			Network: swarm.Network{ID: "net"}, Addresses: []netip.Prefix{netip.PrefixFrom(a, 16)},
		}}
	}

	return t
}

func (w *world) create(objects ...cluster.Object) {
	w.t.Helper()
	w.update(func(tx *store.Tx) {
		for _, o := range objects {
			tx.Write(store.Create(o))
		}
	})
}

// updateTask modifies a task and writes both of its parts.
func (w *world) updateTask(id string, fn func(*cluster.Task)) {
	w.t.Helper()
	w.update(func(tx *store.Tx) {
		t, ok := store.Get[*cluster.Task](tx.Snapshot, id)
		if !ok {
			w.t.Fatalf("no task %s", id)
		}

		t = t.Clone().(*cluster.Task)
		fn(t)
		tx.Write(store.PutBoth(t))
	})
}

func (w *world) remove(o cluster.Object) {
	w.t.Helper()
	w.update(func(tx *store.Tx) { tx.Write(store.Delete(o)) })
}

func (w *world) task(id string) *cluster.Task {
	w.t.Helper()
	t, ok := store.Get[*cluster.Task](w.store.Snapshot(), id)
	if !ok {
		w.t.Fatalf("no task %s", id)
	}
	return t
}

func (w *world) startLeader() *dispatch.Server { return w.startServer(nil) }

// startServer runs a server that reaches the leader through rt, or is the leader if rt is nil.
func (w *world) startServer(rt http.RoundTripper) *dispatch.Server {
	w.t.Helper()
	s := dispatch.New(dispatch.Config{
		Store: w.store, NodeID: "m1", DataPathPort: 4789,
		Leader:   func() (http.RoundTripper, bool, error) { return rt, rt == nil, nil },
		Managers: func() []swarm.Peer { return []swarm.Peer{{NodeID: "m1", Addr: "198.18.0.1:2377"}} },
	})

	w.run(s)
	if rt == nil {
		s.BecomeLeader()
	}

	return s
}

func (w *world) run(s *dispatch.Server) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := s.Run(ctx); err != nil {
			w.t.Error(err)
		}
	})

	w.t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
}

func (w *world) dial(s *dispatch.Server, node string) *linktest.Link {
	role := swarm.NodeRoleWorker
	if node[0] == 'm' {
		role = swarm.NodeRoleManager
	}
	return linktest.Dial(w.t, s.Handler(), link.Peer{SwarmID: "s", NodeID: node, Role: role})
}

// stream is an open session.
type stream struct {
	t      testing.TB
	frames chan *protocol.Frame
	cancel context.CancelFunc
}

func openSession(t testing.TB, rt http.RoundTripper, req protocol.SessionRequest) (*stream, error) {
	req.Level = cmp.Or(req.Level, cluster.Level)
	ctx, cancel := context.WithCancel(context.Background())
	resp, err := protocol.Open(ctx, rt, protocol.PathSession, req)
	if err != nil {
		cancel()
		return nil, err
	}

	s := &stream{t: t, frames: make(chan *protocol.Frame, 10_000), cancel: cancel}
	t.Cleanup(cancel)
	go func() {
		defer close(s.frames)
		defer resp.Body.Close()
		r := bufio.NewReader(resp.Body)
		for {
			f, err := protocol.ReadFrame(r)
			if err != nil {
				return
			}

			s.frames <- f
		}
	}()

	return s, nil
}

func mustOpen(t testing.TB, rt http.RoundTripper) *stream {
	t.Helper()
	s, err := openSession(t, rt, protocol.SessionRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// next returns the next frame that is not a keep-alive.
func (s *stream) next() *protocol.Frame {
	s.t.Helper()
	deadline := time.After(time.Minute)
	for {
		select {
		case f, ok := <-s.frames:
			if !ok {
				s.t.Fatal("the session ended")
			}

			if f.Complete ||
				len(f.Tasks)+len(f.Removed)+len(f.Files)+len(f.DroppedFiles) > 0 || f.ChangesOverlays() ||
				f.Mesh != nil || f.Managers != nil || f.Edge != nil || f.EdgeGone || f.Volumes != nil ||
				f.EdgeChange != nil {
				return f
			}
		case <-deadline:
			s.t.Fatal("no frame")
		}
	}
}

// endsWithin reports whether the session ends within d.
func (s *stream) endsWithin(d time.Duration) bool {
	deadline := time.After(d)
	for {
		select {
		case _, ok := <-s.frames:
			if !ok {
				return true
			}
		case <-deadline:
			return false
		}
	}
}

func report(rt http.RoundTripper, node string, st ...protocol.TaskStatus) error {
	return protocol.Post(context.Background(), rt, protocol.PathStatus,
		protocol.StatusRequest{Nodes: []protocol.NodeReport{{NodeID: node, Statuses: st}}})
}

var baseTime = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// statusAt returns a status stamped n seconds after baseTime.
func statusAt(id string, state swarm.TaskState, n int) protocol.TaskStatus {
	return protocol.TaskStatus{TaskID: id, Status: swarm.TaskStatus{
		State: state, Timestamp: baseTime.Add(time.Duration(n) * time.Second), Message: fmt.Sprint(state, " at ", n),
	}}
}

func taskIDs(tasks []*cluster.Task) []string {
	var out []string
	for _, t := range tasks {
		out = append(out, t.ID)
	}
	return out
}
