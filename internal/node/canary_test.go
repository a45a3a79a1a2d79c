package node

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/agent/agenttest"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/monitor/tasklog"
	"shoal.dev/shoal/internal/network"
)

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (f *syncBuffer) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.b.Write(p)
}

func (f *syncBuffer) text() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.b.String()
}

type noNetwork struct{}

func (noNetwork) Apply(context.Context, network.Desired) error { return nil }

func waitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !cond(); {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until: %s", what)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// The test creates a secret with known bytes, which are also a registry password, and uses it on a node. It then
// searches for them in API responses, debug logs, events, another node's session, and the disks of the manager and
// the node.
func TestASecretIsNowhereToBeRead(t *testing.T) {
	canary := strings.Repeat("canary-d3e9f1", 3) // a multiple of three bytes, so that it has one form in base64
	encoded := base64.StdEncoding.EncodeToString([]byte(canary))
	auth := base64.URLEncoding.EncodeToString([]byte(`{"username":"u","password":"` + canary + `"}`))
	var logged, responses syncBuffer
	log := slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelDebug}))
	checkNoSecret := func(where, text string) {
		t.Helper()
		if strings.Contains(text, canary) || strings.Contains(text, encoded) || strings.Contains(text, auth) {
			t.Errorf("%s has the secret", where)
		}
	}
	run := func(f func(context.Context) error) (stop func()) {
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		go func() { defer close(done); _ = f(ctx) }()
		stop = sync.OnceFunc(func() { cancel(); <-done })
		t.Cleanup(stop)
		return stop
	}

	// Start a manager with a Raft log on disk.
	dir, agentDir := t.TempDir(), t.TempDir()
	ca, err := pki.NewAuthority(time.Now().Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	key, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}

	cert, err := pki.Sign(ca, csr, pki.Peer{SwarmID: "sw", NodeID: "m1", Role: swarm.NodeRoleManager},
		time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}

	srv, err := link.NewServer(link.ServerConfig{
		ListenAddr: "127.0.0.1:0",
		Identity:   pki.NewHolder(id),
		Handler:    http.NotFoundHandler(),
		Log:        log,
	})
	if err != nil {
		t.Fatal(err)
	}

	run(srv.Run)
	s := store.New()
	cons, err := consensus.Open(consensus.Config{
		Dir:              dir,
		NodeID:           "m1",
		Addr:             srv.Addr().String(),
		Layer:            srv.RaftLayer(),
		Store:            s,
		Key:              newRaftKey(),
		SnapshotInterval: 20,
		Tuning:           consensus.Tuning{SnapshotCheck: 100 * time.Millisecond},
		Log:              log,
	})
	if err != nil {
		t.Fatal(err)
	}

	stopLog := run(cons.Run)
	if err := cons.Bootstrap(); err != nil {
		t.Fatal(err)
	}

	waitUntil(t, "the manager leads", cons.IsLeader)
	write := func(objects ...cluster.Object) {
		t.Helper()
		if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
			for _, o := range objects {
				tx.Write(store.Create(o))
			}

			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	node := func(id string) *cluster.Node {
		n := &cluster.Node{Level: cluster.Level}
		n.ID, n.Spec.Role, n.Status.State = id, swarm.NodeRoleWorker, swarm.NodeStateReady
		return n
	}
	write(&cluster.Swarm{Epoch: 1, Level: cluster.Level}, node("n1"), node("n2"))

	// Start its API and two nodes.
	eng := fake.New()
	t.Cleanup(eng.Close)
	eng.AnyImage = true
	eng.Authorize = func(_ reference.Named, a *registry.AuthConfig) error {
		if a == nil || a.Password != canary {
			return errors.New("who are you?")
		}

		return nil
	}
	c := control.New(nil)
	c.Activate(&control.Manager{
		NodeID:      "m1",
		Store:       s,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "m1" },
	})
	daemon := &localNode{control: c}
	api := httpapi.New(httpapi.Config{
		Maintenance: daemon,
		Scheduler:   daemon,
		Jobs:        c,
		Disk:        eng,
		Containers:  eng,
		Images:      eng,
		Volumes:     eng,
		Events:      eng,
		Usage:       eng,
		Control:     c,
		Log:         log,
		TaskLogs: &tasklog.Reader{Tasks: c, NodeTransport: func(context.Context, string) (http.RoundTripper, error) {
			return linktest.Dial(t, tasklog.Handler(eng, nil), link.Peer{NodeID: "m1", Role: swarm.NodeRoleManager}), nil
		}},
	})
	call := func(method, path, body string) string {
		r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		if strings.HasPrefix(path, "/services/") {
			r.Header.Set("X-Registry-Auth", auth)
		}

		w := httptest.NewRecorder()
		api.ServeHTTP(w, r)
		fmt.Fprintln(&responses, method, path, w.Code, w.Body)
		return w.Body.String()
	}
	d := dispatch.New(dispatch.Config{
		Store:  s,
		NodeID: "m1",
		Log:    log,
		Leader: func() (http.RoundTripper, bool, error) { return nil, true, nil },
	})
	d.BecomeLeader()
	run(d.Run)
	own := linktest.Dial(t, d.Handler(), link.Peer{SwarmID: "sw", NodeID: "n1", Role: swarm.NodeRoleWorker})
	other := linktest.Dial(t, d.Handler(), link.Peer{SwarmID: "sw", NodeID: "n2", Role: swarm.NodeRoleWorker})
	a := agent.New(agent.Config{
		NodeID:   "n1",
		Engine:   eng,
		Network:  noNetwork{},
		StateDir: agentDir,
		Log:      log,
		Host:     agenttest.NamedHost("host1"),
		Membership: agenttest.ConnectFunc(func(context.Context) (agent.Session, error) {
			return agent.Session{RoundTripper: own}, nil
		}),
	})
	run(a.Run)
	var sent syncBuffer
	run(func(ctx context.Context) error {
		resp, err := protocol.Open(ctx, other, protocol.PathSession, protocol.SessionRequest{Level: cluster.Level})
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		_, err = io.Copy(&sent, resp.Body)
		return err
	})

	// Create the secret, and provoke errors that might echo it.
	call("POST", "/secrets/create", `{"Name":"pass","Labels":{"a":"b"},"Data":"`+encoded+`"}`)
	sec, ok := s.Snapshot().SecretByName("pass")
	if !ok {
		t.Fatal(responses.text())
	}

	for _, body := range []string{
		`{"Name":"pass","Data":"` + encoded + `"}`,
		`{"Name":"_","Data":"` + encoded + `"}`,
		`{"Name":"x","Data":"` + encoded,
		`{"Name":7,"Data":"` + encoded + `"}`,
		`{"Name":"x","Data":"` + encoded + `%"}`,
		`{"Name":"x","Data":"` + encoded + `","Templating":{"Name":"y"}}`,
		`{"Name":"x","Data":"` + encoded + `","Driver":{"Name":"y"}}`,
	} {
		call("POST", "/secrets/create", body)
	}

	call("POST", "/secrets/"+sec.ID+"/update?version=1", `{"Name":"pass","Data":"`+encoded+`"}`)
	call("POST", fmt.Sprintf("/secrets/%s/update?version=%d", sec.ID, sec.Version.Index),
		`{"Name":"other","Data":"`+encoded+`"}`)
	ref := `{"File":{"Name":"pass","UID":"0","GID":"0","Mode":292},"SecretID":"` + sec.ID + `","SecretName":"pass"}`
	call("POST", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"hello:1","Args":["print","up;","sleep"],"Secrets":[`+ref+`]}}}`)
	svc, ok := s.Snapshot().ServiceByName("web")
	if !ok {
		t.Fatal(responses.text())
	}

	call("POST", fmt.Sprintf("/services/%s/update?version=%d", svc.ID, svc.Version.Index-1),
		`{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`)
	call("POST", fmt.Sprintf("/services/%s/update?version=%d", svc.ID, svc.Version.Index),
		`{"Name":"","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`)
	task := &cluster.Task{ServiceName: "web"}
	task.ID, task.ServiceID, task.NodeID, task.Slot, task.DesiredState = "task1", svc.ID, "n1", 1, swarm.TaskStateRunning
	task.Status.State, task.Spec = swarm.TaskStateAssigned, svc.Spec.TaskTemplate
	write(task)
	container := ""
	waitUntil(t, "the task runs", func() bool {
		got, _ := store.Get[*cluster.Task](s.Snapshot(), "task1")
		if got.Status.ContainerStatus != nil {
			container = got.Status.ContainerStatus.ContainerID
		}

		return got.Status.State == swarm.TaskStateRunning
	})
	if got := eng.Files(container); len(got) != 1 || string(got[0].Data) != canary {
		t.Fatalf("the task has not got its secret: %v", got)
	}

	// Call every GET route with every object.
	variable := regexp.MustCompile(`\{.*\}`)
	query := "?all=1&stdout=1&stderr=1&details=1&insertDefaults=true&stream=0&one-shot=1&since=1"
	for _, pattern := range httpapi.Patterns(http.MethodGet) {
		if strings.HasSuffix(pattern, "/attach/ws") {
			continue // needs a real connection, and shows what the logs show
		}

		if pattern == "/events" {
			call("GET", fmt.Sprint(pattern, query, "&until=", time.Now().Unix()), "")
			continue
		}

		for _, ref := range []string{svc.ID, "web", sec.ID, "pass", "task1", "n1", container, "hello:1"} {
			call("GET", variable.ReplaceAllString(pattern, ref)+query, "")
		}
	}

	call("DELETE", "/secrets/pass", "")
	if !strings.Contains(responses.text(), "secret 'pass' is in use by the following service: web") {
		t.Error("the removal of a secret in use was not refused")
	}

	for i := range 60 { // force a snapshot
		write(&cluster.Claim{ID: fmt.Sprint("filler", i)})
	}

	waitUntil(t, "there is a snapshot", func() bool { return cons.Stats().SnapshotIndex > 20 })
	for range s.Snapshot().TasksByNode("n2") {
		t.Fatal("node n2 has a task")
	}

	waitUntil(t, "node n2 heard something", func() bool { return sent.text() != "" })
	stopLog()

	checkNoSecret("an answer of the API", responses.text())
	checkNoSecret("a log", logged.text())
	checkNoSecret("what another node was sent", sent.text())
	if logged.text() == "" {
		t.Error("nothing was logged")
	}

	files := 0
	for _, dir := range []string{dir, agentDir} {
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}

			b, err := os.ReadFile(path)
			files++
			checkNoSecret(path, string(b))
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}

	if files < 3 {
		t.Errorf("only %d files were checked", files)
	}
}
