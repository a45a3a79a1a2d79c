package node

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/link"
	networkfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/node/config"
	"shoal.dev/shoal/test/freeport"
)

// fakeEngine and fakeKernel add the methods that [Engine] and [Kernel] need to the shared fakes.
type fakeEngine struct {
	*fake.Engine
	followed chan struct{} // receives a value when a followed log is closed
}

func (e fakeEngine) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	if o.Follow {
		defer func() { e.followed <- struct{}{} }()
	}
	return e.Engine.Logs(ctx, name, o, each)
}

func (fakeEngine) Run(ctx context.Context) error     { <-ctx.Done(); return nil }
func (fakeEngine) SetRegistries(_, _ []string) error { return nil }

type fakeKernel struct{ *networkfake.Network }

func (fakeKernel) Run(ctx context.Context) error { <-ctx.Done(); return nil }
func (fakeKernel) Close() error                  { return nil }

// testDaemon is a complete daemon with a fake engine and kernel. Its links use loopback TCP.
type testDaemon struct {
	t    *testing.T
	id   string
	addr string // of the swarm's port
	eng  fakeEngine
	api  *httptest.Server
	stop func()

	mu    sync.Mutex
	links []net.Conn // outgoing connections

	isMute atomic.Bool // what it writes to its links is lost
}

// lossyConn drops what is written while isMute is set.
type lossyConn struct {
	net.Conn
	isMute *atomic.Bool
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.isMute.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (d *testDaemon) dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.links = append(d.links, c)
	return lossyConn{c, &d.isMute}, nil
}

// closeLinks breaks the daemon's links. It will reconnect.
func (d *testDaemon) closeLinks() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.links {
		c.Close()
	}
}

func newTestDaemon(t *testing.T) *testDaemon { return newTestDaemonIn(t, t.TempDir(), nil) }

// newTestDaemonIn starts a daemon on the data in root. probe may be nil.
func newTestDaemonIn(t *testing.T, root string, probe consensus.Probe) *testDaemon {
	t.Helper()
	d := &testDaemon{t: t, addr: freeport.Address(t), eng: fakeEngine{fake.New(), make(chan struct{}, 16)}}
	d.eng.AnyImage = true
	kernel := &networkfake.Network{}
	d.eng.Sandboxes = kernel
	ctx, cancel := context.WithCancel(context.Background())
	done, ready := make(chan struct{}), make(chan http.Handler, 1)
	go func() {
		defer close(done)
		if err := RunOn(ctx, Machine{
			Engine: d.eng,
			Kernel: fakeKernel{kernel},
			Dial:   d.dial,
			Probe:  probe,
		}, config.Config{DataRoot: root}, slog.New(slog.DiscardHandler), func(h http.Handler) { ready <- h }); err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	}()
	select {
	case api := <-ready:
		d.api = httptest.NewServer(api)
	case <-done:
		cancel()
		t.Fatal("the daemon did not start")
	}

	d.stop = func() {
		d.api.CloseClientConnections()
		d.api.Close()
		cancel()
		<-done
		d.eng.Close()
	}
	return d
}

// request calls the daemon's API, targeting node unless that is "". headers alternates names and values.
func (d *testDaemon) request(method, path string, body any, node string, headers ...string) (int, string) {
	d.t.Helper()
	var in io.Reader
	if s, raw := body.(string); raw {
		in = strings.NewReader(s)
	} else if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			d.t.Fatal(err)
		}

		in = bytes.NewReader(b)
	}

	ctx, cancel := context.WithTimeout(d.t.Context(), 30*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, d.api.URL+path, in)
	if err != nil {
		d.t.Fatal(err)
	}

	r.Header.Set("Content-Type", "application/json")
	if node != "" {
		r.Header.Set(shoalapi.HeaderNode, node)
	}

	for i := 0; i+1 < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()

	out, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}

	return resp.StatusCode, string(out)
}

func (d *testDaemon) mustRequest(method, path string, body any) string {
	d.t.Helper()
	status, out := d.request(method, path, body, "")
	if status >= 300 || status == 0 {
		d.t.Fatalf("%s %s: %d %s", method, path, status, out)
	}
	return out
}

// hijack sends an upgrade request and returns the connection, positioned after the response headers.
func (d *testDaemon) hijack(path, body string) (net.Conn, *bufio.Reader) {
	d.t.Helper()
	c, err := net.Dial("tcp", d.api.Listener.Addr().String())
	if err != nil {
		d.t.Fatal(err)
	}

	d.t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
	br := bufio.NewReader(c)
	resp, err := http.ReadResponse(br, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		d.t.Fatalf("%s: %v, %+v", path, err, resp)
	}

	return c, br
}

// newSwarmOfThree returns a leader, a follower and a worker, and the only task of service web, which runs on the
// worker.
func newSwarmOfThree(t *testing.T) (ds []*testDaemon, task swarm.Task) {
	t.Helper()
	for range 3 {
		ds = append(ds, newTestDaemon(t))
	}

	t.Cleanup(func() {
		for _, d := range ds {
			d.stop()
		}
	})
	ds[0].mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: ds[0].addr, AdvertiseAddr: ds[0].addr})
	var sw swarm.Swarm
	if err := json.Unmarshal([]byte(ds[0].mustRequest("GET", "/swarm", nil)), &sw); err != nil {
		t.Fatal(err)
	}

	for i, token := range []string{sw.JoinTokens.Manager, sw.JoinTokens.Worker} {
		ds[i+1].mustRequest("POST", "/swarm/join", swarm.JoinRequest{
			ListenAddr:    ds[i+1].addr,
			AdvertiseAddr: ds[i+1].addr,
			RemoteAddrs:   []string{ds[0].addr},
			JoinToken:     token,
		})
	}

	for _, d := range ds {
		var info struct{ Swarm swarm.Info }
		if err := json.Unmarshal([]byte(d.mustRequest("GET", "/info", nil)), &info); err != nil {
			t.Fatal(err)
		}

		d.id = info.Swarm.NodeID
	}

	one := uint64(1)
	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &one}}}
	spec.Name = "web"
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1", Args: strings.Fields("print hello; sleep")}
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
	ds[0].mustRequest("POST", "/services/create", spec)
	waitUntil(t, "the task runs", func() bool {
		_, out := ds[0].request("GET", "/tasks", nil, "")
		var tasks []swarm.Task
		if json.Unmarshal([]byte(out), &tasks) != nil || len(tasks) != 1 {
			return false
		}

		task = tasks[0]
		return task.Status.State == swarm.TaskStateRunning
	})
	return ds, task
}

func TestAnyManagerReachesTheContainersOfAnyNode(t *testing.T) {
	ds, task := newSwarmOfThree(t)
	m1, m2, w := ds[0], ds[1], ds[2]
	id := task.Status.ContainerStatus.ContainerID
	name := "web.1." + task.ID

	t.Run("names", func(t *testing.T) {
		for _, d := range []*testDaemon{m1, m2} {
			for _, ref := range []string{"web.1", name, id, id[:12]} {
				var got container.InspectResponse
				status, out := d.request("GET", "/v1.51/containers/"+ref+"/json", nil, "")
				err := json.Unmarshal([]byte(out), &got)
				if err != nil || status != 200 || got.ID != id || got.Name != "/"+name {
					t.Errorf("inspect of %s: %d %.200s", ref, status, out)
				}
			}

			for _, ref := range []string{"web.1", task.ID, task.ID[:12]} {
				status, out := d.request("GET", "/containers/"+ref+"/logs?stdout=1", nil, "")
				if status != 200 || !strings.Contains(out, "hello") {
					t.Errorf("logs of %s: %d %q", ref, status, out)
				}
			}
		}

		for ref, want := range map[string]string{
			"web.2":         "No such container: web.2",
			"web.1.nothing": "No such container",
			id[:6]:          "No such container: " + id[:6],
			task.ID:         "No such container",
		} {
			status, out := m1.request("GET", "/containers/"+ref+"/json", nil, "")
			if status != 404 || !strings.Contains(out, want) {
				t.Errorf("inspect of %s: %d %s", ref, status, out)
			}
		}

		// A local container takes precedence.
		spec := engine.Spec{
			Name:       "web.1",
			Config:     &container.Config{Image: "hello:1"},
			HostConfig: &container.HostConfig{NetworkMode: "none"},
		}
		if err := m2.eng.Pull(t.Context(), "hello:1", engine.PullOptions{}, nil); err != nil {
			t.Fatal(err)
		}

		own, _, err := m2.eng.Create(t.Context(), spec)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := m2.eng.Remove(t.Context(), own, true); err != nil {
				t.Error(err)
			}
		}()

		if _, out := m2.request("GET", "/containers/web.1/json", nil, ""); !strings.Contains(out, own) {
			t.Errorf("the container of this node is not the one that its name means: %.200s", out)
		}
	})

	t.Run("exec", func(t *testing.T) {
		for i, d := range []*testDaemon{m1, m2} {
			var created container.ExecCreateResponse
			out := d.mustRequest("POST", "/containers/web.1/exec", container.ExecCreateRequest{
				Cmd:          []string{"cat"},
				AttachStdin:  true,
				AttachStdout: true,
			})
			if err := json.Unmarshal([]byte(out), &created); err != nil {
				t.Fatal(err)
			}

			other := ds[1-i] // did not create the exec
			c, br := other.hijack("/v1.51/exec/"+created.ID+"/start", `{}`)
			if status, out := d.request("POST", "/exec/"+created.ID+"/resize?h=1&w=1", nil, ""); status != 200 {
				t.Errorf("resize: %d %s", status, out)
			}

			fmt.Fprint(c, "far away")
			if err := c.(*net.TCPConn).CloseWrite(); err != nil {
				t.Fatal(err)
			}

			if output, err := io.ReadAll(br); err != nil || string(output[8:]) != "far away" {
				t.Errorf("exec said %q, %v", output, err)
			}

			var ended container.ExecInspectResponse
			err := json.Unmarshal([]byte(d.mustRequest("GET", "/exec/"+created.ID+"/json", nil)), &ended)
			if err != nil ||
				ended.ID != created.ID || ended.ExitCode == nil || *ended.ExitCode != 0 {
				t.Errorf("the exec: %+v, %v", ended, err)
			}
		}

		status, out := m1.request("POST", "/containers/web.1/exec", "{}", "")
		if status != 400 || !strings.Contains(out, "No exec command specified") {
			t.Errorf("a bad exec: %d %s", status, out)
		}

		if status, out := m1.request("GET", "/exec/00."+w.id+"/json", nil, ""); status != 404 || !strings.Contains(out, "No such exec instance") {
			t.Errorf("no exec: %d %s", status, out)
		}

		if status, out := m1.request("GET", "/exec/00.gone/json", nil, ""); status != 503 || !strings.Contains(out, "node gone is not available") {
			t.Errorf("exec on an unknown node: %d %s", status, out)
		}
	})

	t.Run("a node by name", func(t *testing.T) {
		for _, d := range []*testDaemon{m1, m2} {
			for node, of := range map[string]*testDaemon{w.id: w, w.id[:8]: w, m1.id: m1, m2.id: m2} {
				var info struct{ Swarm swarm.Info }
				status, out := d.request("GET", "/info", nil, node)
				err := json.Unmarshal([]byte(out), &info)
				if err != nil || status != 200 || info.Swarm.NodeID != of.id {
					t.Errorf("info of %s: %d %.300s", node, status, out)
				}
			}

			status, out := d.request("GET", "/containers/json", nil, "nobody")
			if status != 404 || !strings.Contains(out, "node nobody not found") {
				t.Errorf("a node that is not there: %d %s", status, out)
			}
		}

		// A write addressed to a follower is forwarded to the leader.
		status, out := m1.request("POST", "/configs/create", map[string]any{"Name": "c1", "Data": "eA=="}, m2.id)
		if status != 201 {
			t.Errorf("a change through another manager: %d %s", status, out)
		}
	})

	t.Run("reads of the leader with an API version", func(t *testing.T) {
		for _, m := range []*testDaemon{m1, m2} {
			m.mustRequest("GET", "/v1.56"+shoalapi.PathDNS, nil)
		}
	})

	t.Run("dry runs", func(t *testing.T) {
		var tried struct{ ID string }
		_, out := m1.request("POST", "/shoal/v1/dryruns", nil, m2.id)
		if json.Unmarshal([]byte(out), &tried) != nil || tried.ID == "" {
			t.Fatal(out)
		}

		dry := func(method, path, body, node string) (int, string) {
			return m1.request(method, path, body, node, shoalapi.HeaderDryRun, tried.ID)
		}
		if status, out := dry("POST", "/configs/create", `{"Name":"tried","Data":"eA=="}`, m2.id); status != 201 {
			t.Errorf("dry run on another manager: %d %s", status, out)
		}

		if out := m1.mustRequest("GET", "/configs", nil); strings.Contains(out, "tried") {
			t.Error("the dry run took effect")
		}

		for _, node := range []string{"", w.id} {
			if status, out := dry("DELETE", "/containers/web.1?force=1", "", node); status < 400 {
				t.Errorf("a container is removed in a dry run: %d %s", status, out)
			}
		}

		if status, out := m1.request("GET", "/containers/web.1/json", nil, ""); status != 200 {
			t.Errorf("the container after that: %d %s", status, out)
		}
	})

	t.Run("workers are denied", func(t *testing.T) {
		status, out := w.request("GET", "/containers/json", nil, m1.id)
		if status != 503 || !strings.Contains(out, "This node is not a swarm manager.") {
			t.Errorf("a worker asks for a manager's containers: %d %s", status, out)
		}

		if status, out := w.request("GET", "/containers/nothing.1/json", nil, ""); status != 404 || !strings.Contains(out, "No such container: nothing.1") {
			t.Errorf("a worker asks for a task elsewhere: %d %s", status, out)
		}
	})

	t.Run("cancellation", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		r, _ := http.NewRequestWithContext(ctx, "GET", m2.api.URL+"/containers/web.1/logs?stdout=1&follow=1", nil)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		if _, err := io.ReadFull(resp.Body, make([]byte, 14)); err != nil { // "hello"
			t.Fatal(err)
		}

		cancel()
		select {
		case <-w.eng.followed:
		case <-time.After(20 * time.Second):
			t.Error("the log is still followed on its node")
		}
	})
}

func TestAStreamFromANodeThatDiesEndsWithTheReason(t *testing.T) {
	ds, _ := newSwarmOfThree(t)
	m1, w := ds[0], ds[2]
	var created container.ExecCreateResponse
	if err := json.Unmarshal([]byte(m1.mustRequest("POST", "/containers/web.1/exec", container.ExecCreateRequest{
		Cmd:          strings.Fields("print here ; sleep"),
		AttachStdout: true,
	})), &created); err != nil {
		t.Fatal(err)
	}

	_, br := m1.hijack("/v1.51/exec/"+created.ID+"/start", `{}`)
	if _, err := io.ReadFull(br, make([]byte, 13)); err != nil {
		t.Fatal(err)
	}

	r, _ := http.NewRequestWithContext(t.Context(), "GET", m1.api.URL+"/containers/web.1/logs?stdout=1&follow=1", nil)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	w.closeLinks()
	if output, _ := io.ReadAll(br); !strings.Contains(string(output), "the stream broke off: the link to node "+w.id) {
		t.Errorf("the exec ends with %q", output)
	}

	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("the interrupted log stream ended without an error")
	}
}

func TestANodesAPIIsForManagers(t *testing.T) {
	n := &localNode{}
	for who, ctx := range map[string]context.Context{
		"nobody":   t.Context(),
		"a worker": link.WithPeer(t.Context(), link.Peer{NodeID: "w1", Role: swarm.NodeRoleWorker}),
	} {
		rec := httptest.NewRecorder()
		n.linkHandler().ServeHTTP(rec, httptest.NewRequestWithContext(ctx, "GET", enginePrefix+"/containers/json", nil))
		if rec.Code != http.StatusForbidden {
			t.Errorf("%s is answered %d %s", who, rec.Code, rec.Body)
		}
	}
}
