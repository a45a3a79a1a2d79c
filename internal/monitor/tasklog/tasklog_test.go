package tasklog_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// testSwarm is a manager and some nodes with in-memory engines.
type testSwarm struct {
	*testing.T
	store   *store.Store
	control *control.Control
	engines map[string]*fake.Engine
	stores  map[string]tasklog.Store

	mu    sync.Mutex
	links map[string]*linktest.Link
	down  map[string]bool
}

func newTestSwarm(t *testing.T, nodes ...string) *testSwarm {
	sw := &testSwarm{
		T:       t,
		store:   store.New(),
		control: control.New(nil),
		engines: map[string]*fake.Engine{},
		stores:  map[string]tasklog.Store{},
		links:   map[string]*linktest.Link{},
		down:    map[string]bool{},
	}
	store.NewLocal(sw.store)
	sw.control.Activate(&control.Manager{
		NodeID:      "m1",
		Store:       sw.store,
		ReadBarrier: func(context.Context) error { return nil },
	})

	sw.write(func(tx *store.Tx) {
		tx.Write(store.Create(&cluster.Swarm{}))
		s := &cluster.Service{}
		s.ID, s.Spec.Name = "svc", "web"
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
		tx.Write(store.Create(s))
		for _, id := range nodes {
			n := &cluster.Node{}
			n.ID, n.Description.Hostname, n.Status.State = id, "host-"+id, swarm.NodeStateReady
			tx.Write(store.Create(n))
		}
	})

	for _, id := range nodes {
		e := fake.New()
		e.AnyImage = true
		t.Cleanup(e.Close)
		if err := e.Pull(t.Context(), "hello:1", engine.PullOptions{}, nil); err != nil {
			t.Fatal(err)
		}

		sw.engines[id] = e
		sw.connect(id)
	}

	return sw
}

func (sw *testSwarm) connect(node string) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	sw.down[node] = false
	sw.links[node] = linktest.Dial(sw, tasklog.Handler(sw.engines[node], sw.stores[node]), link.Peer{
		NodeID: "m1",
		Role:   swarm.NodeRoleManager,
	})
}

// disconnect breaks the node's connection. With stayDown, the node is unreachable until connect is called.
func (sw *testSwarm) disconnect(node string, stayDown bool) {
	sw.mu.Lock()
	old := sw.links[node]
	sw.down[node] = stayDown
	sw.mu.Unlock()
	old.Close()
	if !stayDown {
		sw.connect(node)
	}
}

func (sw *testSwarm) reach(_ context.Context, node string) (http.RoundTripper, error) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if sw.down[node] {
		return nil, errors.New("no manager has a connection to it")
	}
	return sw.links[node], nil
}

func (sw *testSwarm) write(fn func(*store.Tx)) {
	sw.Helper()
	if _, err := sw.store.Update(sw.Context(), func(tx *store.Tx) error { fn(tx); return nil }); err != nil {
		sw.Fatal(err)
	}
}

// runTask starts a task's container on a node.
func (sw *testSwarm) runTask(task, node, command string) string {
	sw.Helper()
	e := sw.engines[node]
	id, _, err := e.Create(sw.Context(), engine.Spec{
		Config: &container.Config{
			Image:  "hello:1",
			Cmd:    strings.Fields(command),
			Labels: map[string]string{"com.docker.swarm.task.id": task},
		},
		HostConfig: &container.HostConfig{NetworkMode: "none"},
	})
	if err == nil {
		err = e.Start(sw.Context(), id)
	}
	if err != nil {
		sw.Fatal(err)
	}

	sw.write(func(tx *store.Tx) {
		t := &cluster.Task{ServiceName: "web"}
		t.ID, t.ServiceID, t.NodeID, t.Slot, t.DesiredState = task, "svc", node, 1, swarm.TaskStateRunning
		t.Status = swarm.TaskStatus{
			State:           swarm.TaskStateRunning,
			ContainerStatus: &swarm.ContainerStatus{ContainerID: id},
		}
		tx.Write(store.Create(t))
	})

	return id
}

// logs reads to the end.
func (sw *testSwarm) logs(ctx context.Context, target tasklog.LogTarget, o engine.LogOptions) ([]string, error) {
	var mu sync.Mutex
	var out []string
	r := &tasklog.Reader{Tasks: sw.control, NodeTransport: sw.reach}
	o.Stdout, o.Stderr = true, true
	err := r.TaskLogs(ctx, target, o, func(bool) {}, func(t tasklog.TaskLine) error {
		mu.Lock()
		defer mu.Unlock()
		out = append(out, t.TaskID+" "+strings.TrimSpace(string(t.Line)))
		return nil
	})

	return out, err
}

// follower collects the lines of a running TaskLogs call with Follow set.
type follower struct {
	swarm  *testSwarm
	cancel context.CancelFunc
	done   chan error
	mu     sync.Mutex
	lines  []string
}

func (sw *testSwarm) follow(target tasklog.LogTarget, o engine.LogOptions) *follower {
	ctx, cancel := context.WithCancel(context.Background())
	f := &follower{swarm: sw, cancel: cancel, done: make(chan error, 1)}
	r := &tasklog.Reader{Tasks: sw.control, NodeTransport: sw.reach}
	o.Stdout, o.Stderr, o.Follow = true, true, true
	go func() {
		f.done <- r.TaskLogs(ctx, target, o, func(bool) {}, func(t tasklog.TaskLine) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.lines = append(f.lines, t.TaskID+" "+strings.TrimSpace(string(t.Line)))
			return nil
		})
	}()

	sw.Cleanup(cancel)
	return f
}

func (f *follower) received() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.lines)
}

func (f *follower) want(what string, want ...string) {
	f.swarm.Helper()
	time.Sleep(10 * time.Second) // fake time
	if d := cmp.Diff(want, f.received()); d != "" {
		f.swarm.Errorf("%s: %s", what, d)
	}
}

var allLines = engine.LogOptions{Tail: -1}

func TestLinesOfTwoNodesAreInTheOrderOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1", "n2")
		sw.runTask("a", "n1", "print 1; sleep 2s; print 3; sleep 2s; print 5; sleep")
		time.Sleep(time.Second)
		sw.runTask("b", "n2", "print 2; sleep 2s; print 4; sleep 2s; warn 6; sleep")
		time.Sleep(time.Minute)
		got, err := sw.logs(t.Context(), tasklog.LogTarget{Service: "web"}, allLines)
		if d := cmp.Diff([]string{"a 1", "b 2", "a 3", "b 4", "a 5", "b 6"}, got); d != "" || err != nil {
			t.Errorf("%v %s", err, d)
		}

		got, err = sw.logs(t.Context(), tasklog.LogTarget{Service: "svc"}, engine.LogOptions{Tail: 1})
		if !slices.Equal(got, []string{"a 5", "b 6"}) || err != nil {
			t.Errorf("the last lines: %q, %v", got, err)
		}

		got, err = sw.logs(t.Context(), tasklog.LogTarget{Task: "b"}, allLines)
		if !slices.Equal(got, []string{"b 2", "b 4", "b 6"}) || err != nil {
			t.Errorf("one task: %q, %v", got, err)
		}

		for _, target := range []tasklog.LogTarget{{Service: "none"}, {Task: "none"}} {
			if _, err := sw.logs(t.Context(), target, allLines); !errdefs.IsNotFound(err) {
				t.Errorf("%+v: %v", target, err)
			}
		}
	})
}

func TestManyLinesOfManyTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1", "n2")
		var want []string
		for i := range 40 {
			id := fmt.Sprintf("t%02d", i)
			var steps []string
			for j := range 50 {
				steps = append(steps, fmt.Sprintf("print %d", j), "sleep 100ms")
				want = append(want, fmt.Sprintf("%s %d", id, j))
			}

			sw.runTask(id, []string{"n1", "n2"}[i%2], strings.Join(steps, "; "))
			time.Sleep(time.Millisecond)
		}

		time.Sleep(time.Minute)
		got, err := sw.logs(t.Context(), tasklog.LogTarget{Service: "web"}, allLines)
		if err != nil {
			t.Fatal(err)
		}

		for i := 1; i < len(got); i++ {
			if i%40 != 0 && got[i] < got[i-1] {
				t.Fatalf("line %d is %q after %q", i, got[i], got[i-1])
			}
		}

		slices.Sort(got)
		slices.Sort(want)
		if d := cmp.Diff(want, got); d != "" {
			t.Error(d)
		}
	})
}

func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1", "n2")
		sw.runTask("a", "n1", "print old; sleep 25s; print last; exit 0")
		time.Sleep(time.Second)
		f := sw.follow(tasklog.LogTarget{Service: "web"}, engine.LogOptions{Tail: 0})
		f.want("at first") // Tail 0 skips existing lines
		sw.runTask("b", "n2", "print first; sleep 5s; print second; sleep")
		f.want("of a task that came", "b first", "b second")
		f.want("of a task that goes", "b first", "b second", "a last")
		sw.runTask("c", "n1", "print third; sleep")
		f.want("after the end of a task", "b first", "b second", "a last", "c third")
		f.cancel()
		if err := <-f.done; !errors.Is(err, context.Canceled) {
			t.Errorf("after the client disconnected: %v", err)
		}

		// Following a single task stops when the task does.
		sw.runTask("d", "n2", "print x; sleep 5s; exit 1")
		one := sw.follow(tasklog.LogTarget{Task: "d"}, allLines)
		time.Sleep(10 * time.Second)
		sw.write(func(tx *store.Tx) {
			d, _ := store.Get[*cluster.Task](tx.Snapshot, "d")
			d = d.Clone().(*cluster.Task)
			d.Status.State = swarm.TaskStateFailed
			tx.Write(store.PutState(d))
		})
		if err := <-one.done; err != nil || !slices.Equal(one.received(), []string{"d x"}) {
			t.Errorf("one task: %v, %q", err, one.received())
		}
	})
}

func TestABrokenConnectionLosesAndDoublesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1")
		sw.runTask("a", "n1", "print 1; print 1; sleep 5s; print 2; sleep 5s; print 3; sleep 10s; print 4; sleep")
		f := sw.follow(tasklog.LogTarget{Service: "web"}, allLines)
		time.Sleep(2 * time.Second)
		sw.disconnect("n1", false)
		time.Sleep(5 * time.Second)
		sw.disconnect("n1", true)
		time.Sleep(10 * time.Second) // it writes 3 meanwhile
		if got := f.received(); len(got) != 4 || !strings.Contains(got[3], "node host-n1 (n1) is not available: no manager has a connection to it") {
			t.Errorf("while it is away: %q", got)
		}

		sw.connect("n1")
		time.Sleep(20 * time.Second)
		got := f.received()
		if len(got) == 6 {
			got = slices.Delete(got, 3, 4)
		}

		if d := cmp.Diff([]string{"a 1", "a 1", "a 2", "a 3", "a 4"}, got); d != "" {
			t.Error(d)
		}
	})
}

func TestANodeThatCannotBeReachedIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1", "n2")
		sw.runTask("a", "n1", "print here; sleep")
		sw.runTask("b", "n2", "print there; sleep")
		gone := sw.runTask("c", "n1", "print gone; exit 0")
		if err := sw.engines["n1"].Remove(t.Context(), gone, true); err != nil {
			t.Fatal(err)
		}

		sw.disconnect("n2", true)
		sw.write(func(tx *store.Tx) { // a task of a node that was removed
			t := &cluster.Task{}
			t.ID, t.ServiceID, t.NodeID = "d", "svc", "n9"
			t.Status = swarm.TaskStatus{
				State:           swarm.TaskStateOrphaned,
				ContainerStatus: &swarm.ContainerStatus{ContainerID: "x"},
			}
			tx.Write(store.Create(t))
		})

		sw.runTask("e", "n2", "print there, too; sleep")
		began := time.Now()
		got, err := sw.logs(t.Context(), tasklog.LogTarget{Service: "web"}, allLines)
		const wantErr = "warning: incomplete log stream. some logs could not be retrieved for the following reasons: " +
			"node host-n2 (n2) is not available: no manager has a connection to it"
		if !slices.Equal(got, []string{"a here"}) || err == nil || err.Error() != wantErr {
			t.Errorf("%q, %v", got, err)
		}

		if d := time.Since(began); d > 10*time.Second {
			t.Errorf("it took %s", d)
		}

		// When following, there is one warning however many tasks the node has.
		f := sw.follow(tasklog.LogTarget{Service: "web"}, allLines)
		time.Sleep(20 * time.Second)
		if got := f.received(); len(got) != 2 || got[0] != "a here" || !strings.Contains(got[1], "node host-n2 (n2) is not available") {
			t.Errorf("followed: %q", got)
		}
	})
}

func TestOnlyManagersReadLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1")
		id := sw.runTask("a", "n1", "print secret; sleep")
		for name, c := range map[string]struct {
			peer       link.Peer
			path, body string
			status     int
		}{
			"a worker": {link.Peer{NodeID: "n2", Role: swarm.NodeRoleWorker}, "/tasklog/v1/read",
				`{"TaskID":"a","ContainerID":"` + id + `"}`, 403},
			"nobody": {link.Peer{}, "/tasklog/v1/read", `{"TaskID":"a","ContainerID":"` + id + `"}`, 403},
			"another task": {link.Peer{Role: swarm.NodeRoleManager}, "/tasklog/v1/read",
				`{"TaskID":"b","ContainerID":"` + id + `"}`, 404},
			"no task": {link.Peer{Role: swarm.NodeRoleManager}, "/tasklog/v1/read",
				`{"ContainerID":"` + id + `"}`, 400},
			"nonsense": {link.Peer{Role: swarm.NodeRoleManager}, "/tasklog/v1/read", `{`, 400},
			"too much": {link.Peer{Role: swarm.NodeRoleManager}, "/tasklog/v1/read",
				`{"TaskID":"` + strings.Repeat("a", 5000) + `"}`, 400},
			"unknown container": {link.Peer{Role: swarm.NodeRoleManager}, "/tasklog/v1/read",
				`{"TaskID":"a","ContainerID":"none"}`, 404},
			"another route": {link.Peer{Role: swarm.NodeRoleManager}, "/containers/json", `{}`, 404},
		} {
			rt := linktest.Dial(t, tasklog.Handler(sw.engines["n1"], nil), c.peer)
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost,
				"http://node"+c.path, strings.NewReader(c.body))
			resp, err := rt.RoundTrip(req)
			if err != nil || resp.StatusCode != c.status {
				t.Errorf("%s: %+v, %v", name, resp, err)
			}

			if err == nil {
				resp.Body.Close()
			}
		}

		time.Sleep(time.Second) // net/http lingers after an oversized request
	})
}

// Long lines and binary data arrive unchanged.
func TestAnyBytes(t *testing.T) {
	every := make([]byte, 256)
	for i := range every {
		every[i] = byte(i)
	}

	var want [][]byte
	for i := range 40 {
		want = append(want, slices.Repeat([]byte{byte('a' + i%26)}, 64<<10), every, []byte{0}, []byte("\xff\xfe\n"),
			slices.Repeat([]byte{0x1b, 0, 1, 0}, 16<<10))
	}

	for name, follow := range map[string]bool{"once": false, "followed": true} {
		t.Run(name, func(t *testing.T) {
			sw := newTestSwarm(t, "n1")
			sw.runTask("t1", "n1", "sleep")
			sw.runTask("t2", "n1", "sleep")
			transport := linktest.Dial(t, tasklog.Handler(cannedContainers{sw.engines["n1"], want}, nil), link.Peer{
				NodeID: "m1",
				Role:   swarm.NodeRoleManager,
			})

			r := &tasklog.Reader{
				Tasks:         sw.control,
				NodeTransport: func(context.Context, string) (http.RoundTripper, error) { return transport, nil },
			}
			got := map[string][][]byte{}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			opts := engine.LogOptions{Stdout: true, Follow: follow, Tail: -1}
			err := r.TaskLogs(ctx, tasklog.LogTarget{Service: "web"}, opts, func(bool) {},
				func(line tasklog.TaskLine) error {
					got[line.TaskID] = append(got[line.TaskID], line.Line)
					if follow && len(got["t1"]) == len(want) && len(got["t2"]) == len(want) {
						cancel()
					}

					return nil
				})
			if err != nil && !follow {
				t.Fatal(err)
			}

			for _, task := range []string{"t1", "t2"} {
				if !slices.EqualFunc(got[task], want, slices.Equal) {
					t.Errorf("%s: lines differ: got %d, want %d", task, len(got[task]), len(want))
				}
			}
		})
	}
}

// cannedContainers fakes containers that have logged the given lines, one a second.
type cannedContainers struct {
	*fake.Engine
	lines [][]byte
}

func (w cannedContainers) Logs(
	_ context.Context,
	_ string,
	_ engine.LogOptions,
	each func(engine.LogLine) error,
) error {
	for i, line := range w.lines {
		err := each(engine.LogLine{Stream: "stdout", Time: time.Unix(1700000000+int64(i), 0), Line: line})
		if err != nil {
			return err
		}
	}

	return nil
}

// attrEngine gives every line but "none" its own text as an attribute.
type attrEngine struct{ *fake.Engine }

func (e attrEngine) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	return e.Engine.Logs(ctx, name, o, func(l engine.LogLine) error {
		if text := strings.TrimSpace(string(l.Line)); text != "none" {
			l.Attrs = map[string]string{"shop": text}
		}
		return each(l)
	})
}

func TestLinesKeepTheirAttributes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1")
		sw.links["n1"] = linktest.Dial(t, tasklog.Handler(attrEngine{sw.engines["n1"]}, nil),
			link.Peer{NodeID: "m1", Role: swarm.NodeRoleManager})
		sw.runTask("a", "n1", "print a; print a; print none; print b; sleep")
		synctest.Wait()

		var got []string
		r := &tasklog.Reader{Tasks: sw.control, NodeTransport: sw.reach}
		o := engine.LogOptions{Stdout: true, Tail: -1}
		err := r.TaskLogs(t.Context(), tasklog.LogTarget{Service: "web"}, o,
			func(bool) {}, func(l tasklog.TaskLine) error {
				got = append(got, l.Attrs["shop"])
				return nil
			})
		if err != nil || !slices.Equal(got, []string{"a", "a", "", "b"}) {
			t.Errorf("%q, %v", got, err)
		}
	})
}
