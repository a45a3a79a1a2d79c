package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
	"shoal.dev/shoal/test/e2e"
)

// TestSession walks through typical use of a swarm with one manager and two workers.
func TestSession(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	steps := []struct {
		name string
		do   func(*e2e.TestLab)
	}{
		{"no swarm yet", sessionNoSwarm},
		{"a swarm", sessionSwarm},
		{"refusals of the swarm", sessionSwarmRefusals},
		{"a service", sessionService},
		{"refusals of services", sessionServiceRefusals},
		{"bad requests", sessionBadRequests},
		{"client's address", sessionClientAddress},
		{"stock client", sessionStockClient},
		{"scale", sessionScale},
		{"a task that is killed", sessionKilledTask},
		{"arguments, environment and labels", sessionSpec},
		{"remove", sessionRemove},
	}
	for _, s := range steps {
		if !t.Run(s.name, func(t *testing.T) { s.do(tl.ForSubtest(t)) }) {
			t.Fatal("later steps depend on this one")
		}
	}
}

func sessionNoSwarm(tl *e2e.TestLab) {
	for _, args := range [][]string{{"node", "ls"}, {"service", "ls"}, {"swarm", "join-token", "worker"}} {
		tl.WantRefusal(1, []string{"Error response from daemon: This node is not a swarm manager."}, args...)
	}
	if got := tl.CLI(1, "info", "--format", "{{.Swarm.LocalNodeState}}"); got != "inactive" {
		tl.T.Errorf("the swarm is %q", got)
	}
	// A malformed token is rejected before any manager is contacted.
	tl.WantRefusal(2, []string{"Error response from daemon:", "join token"}, "swarm", "join",
		"--token", "SWMTKN-nonsense", tl.Host(1).Addr+":2377")
}

func sessionSwarm(tl *e2e.TestLab) {
	tl.CreateSwarm(2, 1)
	token := tl.CLI(1, "swarm", "join-token", "-q", "worker")
	begin := time.Now()
	tl.WantRefusal(3, []string{"198.18.0.99:2377"}, "swarm", "join", "--token", token, "198.18.0.99:2377")
	if took := time.Since(begin); took > 40*time.Second {
		tl.T.Errorf("a join to an unused address took %s to give up", took)
	}

	// A token ends with the digest of the root certificate and the secret.
	parts := strings.Split(token, "-")
	if len(parts) != 4 {
		tl.T.Fatalf("token %q", token)
	}

	for what, i := range map[string]int{"secret": 3, "digest": 2} {
		wrong := slices.Clone(parts)
		wrong[i] = strings.Repeat("0", len(wrong[i]))
		tl.WantRefusal(3, []string{"Error response from daemon:"}, "swarm", "join",
			"--token", strings.Join(wrong, "-"), tl.Host(1).Addr+":2377")
		if got := tl.CLI(3, "info", "--format", "{{.Swarm.LocalNodeState}}"); got != "inactive" {
			tl.T.Errorf("after a token with a wrong %s the host is %s", what, got)
		}
	}

	tl.CLI(3, "swarm", "join", "--token", token, tl.Host(1).Addr+":2377")
	for n, want := range map[int]string{1: "active true", 2: "active false", 3: "active false"} {
		got := tl.CLI(n, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}")
		if got != want {
			tl.T.Errorf("node%d is %q, want %q", n, got, want)
		}
	}

	tl.WaitNodeStatus(1, 3, "Ready", 10*time.Second)
	const format = "{{.Description.Hostname}} {{.Status.Addr}} {{.ManagerStatus.Leader}}"
	if got := tl.CLI(1, "node", "inspect", "self", "--format", format); got != "node1 198.18.0.1 true" {
		tl.T.Errorf("node inspect self: %q", got)
	}
}

func sessionSwarmRefusals(tl *e2e.TestLab) {
	tl.WantRefusal(1, []string{"Error response from daemon: This node is already part of a swarm."},
		"swarm", "init", "--advertise-addr", tl.Host(1).Addr)
	tl.WantRefusal(2, []string{"Error response from daemon: This node is already part of a swarm."},
		"swarm", "init", "--advertise-addr", tl.Host(2).Addr)
	for _, args := range [][]string{{"node", "ls"}, {"service", "ls"},
		{"service", "create", "--name", "x", "hello:1"}} {
		tl.WantRefusal(2, []string{"Error response from daemon: This node is not a swarm manager. " +
			"Worker nodes can't be used to view or modify cluster state."}, args...)
	}
}

func sessionService(tl *e2e.TestLab) {
	out := tl.CLI(1, "service", "create", "-d", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "3", "--publish", "8080:80", "hello:1")
	if len(out) != 25 {
		tl.T.Errorf("service create printed %q, not an ID", out)
	}

	on := map[string]int{}
	for _, t := range tl.WaitRunning(1, "hello", 3, 30*time.Second) {
		on[t.Node]++
	}

	if d := cmp.Diff(map[string]int{"node1": 1, "node2": 1, "node3": 1}, on); d != "" {
		tl.T.Errorf("the tasks are not spread:\n%s", d)
	}

	got := tl.CLI(1, "service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}} {{.Ports}}")
	if got != "hello replicated 3/3 hello:1 *:8080->80/tcp" {
		tl.T.Errorf("service ls: %q", got)
	}

	all, err := images.Read(filepath.Join(tl.Root, tl.Images))
	if err != nil {
		tl.T.Fatal(err)
	}

	for _, i := range all {
		if i.Name != "hello:1" {
			continue
		}

		digest, err := i.Image.Digest()
		if err != nil {
			tl.T.Fatal(err)
		}

		got := tl.CLI(1, "service", "inspect", "hello", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}")
		if want := "hello:1@" + digest.String(); got != want {
			tl.T.Errorf("the image is %q, not pinned as %q", got, want)
		}
	}

	// Without -d, the command waits for the service to converge.
	out = tl.CLI(1, "service", "create", "--quiet", "--init", "--update-monitor", "1s",
		"--name", "waits", "--replicas", "2", "busybox", "sleep", "1000")
	if len(out) != 25 {
		tl.T.Errorf("service create printed %q, not an ID", out)
	}

	tl.WaitRunning(1, "waits", 2, 10*time.Second)
	tl.CLI(1, "service", "rm", "waits")
}

func sessionServiceRefusals(tl *e2e.TestLab) {
	before := tl.CLI(1, "service", "ls", "-q")
	tl.WantRefusal(1, []string{"Error response from daemon:", "name conflicts with an existing object"},
		"service", "create", "--name", "hello", "hello:1")
	tl.WantRefusal(1, []string{"Error response from daemon:", "port '8080' is already in use by service 'hello'"},
		"service", "create", "--name", "other", "--publish", "8080:80", "hello:1")
	tl.WantRefusal(1, []string{"no such service: nothing"}, "service", "ps", "nothing")
	tl.WantRefusal(1, []string{"nosuch"}, "image", "pull", "nosuch:1")
	if after := tl.CLI(1, "service", "ls", "-q"); after != before {
		tl.T.Errorf("a refusal has left something: services %q, before %q", after, before)
	}

	// The refused service did not claim its name.
	tl.CLI(1, "service", "create", "-d", "--name", "other", "--replicas", "0", "hello:1")
	tl.CLI(1, "service", "rm", "other")
}

func sessionBadRequests(tl *e2e.TestLab) {
	const create = "/v1.51/services/create"
	spec := func(replicas string) string {
		return `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}},"Mode":{"Replicated":{"Replicas":` +
			replicas + `}}}`
	}
	tests := []struct {
		name, method, path, body string
		status                   int
		words                    string
	}{
		{"malformed", http.MethodPost, create, "{", http.StatusBadRequest, "message"},
		{"wrong type", http.MethodPost, create, `{"Name":1}`, http.StatusBadRequest, "message"},
		{"no body", http.MethodPost, create, "", http.StatusBadRequest, "message"},
		{"negative replicas", http.MethodPost, create, spec("-1"), http.StatusBadRequest, "message"},
		{"no image", http.MethodPost, create, `{"Name":"bad","TaskTemplate":{"ContainerSpec":{}}}`,
			http.StatusBadRequest, "image"},
		{"bad name", http.MethodPost, create, `{"Name":"b a d","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`,
			http.StatusBadRequest, "name"},
		{"too large", http.MethodPost, create, `{"Name":"` + strings.Repeat("x", 4<<20) + `"}`,
			http.StatusRequestEntityTooLarge, "message"},
		{"unknown route", http.MethodGet, "/v1.51/nothing", "", http.StatusNotFound, "page not found"},
		{"version too new", http.MethodGet, "/v1.999/info", "", http.StatusBadRequest, "too new"},
		{"version too old", http.MethodGet, "/v1.1/info", "", http.StatusBadRequest, "too old"},
		{"unknown service", http.MethodGet, "/v1.51/services/nothing", "",
			http.StatusNotFound, "service nothing not found"},
		{"unknown node", http.MethodGet, "/v1.51/nodes/nothing", "", http.StatusNotFound, "node nothing not found"},
		{"not here", http.MethodGet, "/v1.51/plugins/privileges", "", http.StatusNotImplemented,
			"a plugin's privileges is not supported"},
	}
	before := tl.CLI(1, "service", "ls", "-q")
	for _, tt := range tests {
		tl.T.Run(tt.name, func(t *testing.T) {
			status, body := tl.ForSubtest(t).CallAPI(1, tt.method, tt.path, tt.body)
			if status != tt.status || !strings.Contains(body, tt.words) {
				t.Errorf("status %d, want %d with %q:\n%s", status, tt.status, tt.words, body)
			}
		})
	}

	if after := tl.CLI(1, "service", "ls", "-q"); after != before {
		tl.T.Errorf("a bad request has left something: services %q, before %q", after, before)
	}
}

func sessionClientAddress(tl *e2e.TestLab) {
	for n := 1; n <= 3; n++ {
		h := tl.Host(n)
		for task, a := range tl.WaitAllRespond(lab.ClientNamespace, "http://"+h.Addr+":8080", 3, 20*time.Second) {
			if a["client"] != lab.ClientAddr {
				tl.T.Errorf("through %s, task %s saw the client as %s", h.Name, task, a["client"])
			}
		}

		// From the host itself: through its own address, loopback and another host.
		for _, addr := range []string{h.Addr, "127.0.0.1", tl.Host(n%3 + 1).Addr} {
			tl.WaitAllRespond(h.Namespace, "http://"+addr+":8080", 3, 20*time.Second)
		}
	}
}

func sessionStockClient(tl *e2e.TestLab) {
	for _, args := range [][]string{
		{"service", "ls", "--format", "{{json .}}"},
		{"node", "ls", "--format", "{{.ID}} {{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}"},
		{"service", "ps", "hello", "--no-trunc", "--format", "{{.ID}} {{.Name}} {{.Node}} {{.DesiredState}}"},
		{"service", "inspect", "hello"},
		{"node", "inspect", "self"},
		{"container", "ls", "-a", "--no-trunc", "--format", "{{.ID}} {{.Image}} {{.Names}} {{.Labels}}"},
		{"image", "ls", "-a", "-q", "--no-trunc"}, // without -a, docker 29 and later hide untagged images
	} {
		theirs, ok := tl.DockerCLI(1, args...)
		if !ok {
			tl.T.Skip("there is no docker client on this machine")
		}

		if d := cmp.Diff(tl.CLI(1, args...), theirs); d != "" {
			tl.T.Errorf("%s: output differs (-shoal +docker):\n%s", strings.Join(args, " "), d)
		}
	}

	tl.DockerCLI(1, "service", "create", "-d", "--name", "stock", "--replicas", "2", "busybox", "sleep", "1000")
	tl.WaitRunning(1, "stock", 2, 20*time.Second)
	tl.DockerCLI(1, "service", "rm", "stock")
}

// sessionScale scales a service up and down, and checks that no request fails as tasks are removed.
func sessionScale(tl *e2e.TestLab) {
	tl.CLI(1, "service", "scale", "hello=6")
	tl.WaitRunning(1, "hello", 6, 10*time.Second)
	tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.2:8080", 6, 20*time.Second)
	ctx, stop := context.WithCancel(tl.T.Context())
	var asked atomic.Int64
	failed := make(chan error, 1)
	go func() {
		defer close(failed)
		for ctx.Err() == nil {
			_, err := tl.GetHello(lab.ClientNamespace, fmt.Sprintf("http://198.18.0.%d:8080", asked.Add(1)%3+1))
			if err != nil {
				failed <- err
				return
			}
		}
	}()
	tl.CLI(1, "service", "scale", "hello=2")
	left := tl.WaitRunning(1, "hello", 2, 30*time.Second)
	tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.3:8080", 2, 20*time.Second)
	stop()
	if err := <-failed; err != nil {
		tl.T.Errorf("after %d answers, while tasks were removed: %v", asked.Load(), err)
	}

	if asked.Load() < 20 {
		tl.T.Errorf("only %d requests were sent while tasks were removed", asked.Load())
	}

	tl.CLI(1, "service", "scale", "-d", "hello=0")
	tl.WaitRunning(1, "hello", 0, 30*time.Second)
	tl.WaitFor(20*time.Second, "nobody answers any more", func(context.Context) error {
		if a, err := tl.GetHello(lab.ClientNamespace, "http://198.18.0.1:8080"); err == nil {
			return fmt.Errorf("%s answers", a["hostname"])
		}

		return nil
	})
	tl.CLI(1, "service", "scale", "hello=3")
	if now := tl.WaitRunning(1, "hello", 3, 10*time.Second); len(left) != 2 || len(now) != 3 {
		tl.T.Errorf("%d and %d tasks", len(left), len(now))
	}
}

func sessionKilledTask(tl *e2e.TestLab) {
	before := tl.WaitRunning(1, "hello", 3, 10*time.Second)
	victim := before[0]
	var host int
	if _, err := fmt.Sscanf(victim.Node, "node%d", &host); err != nil {
		tl.T.Fatal(err)
	}

	id := tl.CLI(host, "container", "ls", "-q", "--filter", "label=com.docker.swarm.task.id="+victim.ID)
	if id == "" {
		tl.T.Fatalf("no container of task %s on %s", victim.ID, victim.Node)
	}

	tl.CLI(host, "container", "kill", id)
	tl.WaitFor(30*time.Second, "another task is in its place", func(ctx context.Context) error {
		on, err := tl.RunningTasks(ctx, 1, "hello")
		if err != nil {
			return err
		}

		for _, t := range on {
			if t.ID == victim.ID {
				return errors.New("it is still thought to run")
			}
		}

		if len(on) != 3 {
			return fmt.Errorf("%d run", len(on))
		}

		return nil
	})
	all, err := tl.Tasks(tl.T.Context(), 1, "hello")
	if err != nil {
		tl.T.Fatal(err)
	}

	for _, t := range all {
		if t.ID == victim.ID && (!strings.HasPrefix(t.State, "Failed") || !strings.Contains(t.Error, "137")) {
			tl.T.Errorf("the history says %q, %q", t.State, t.Error)
		}
	}

	tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 3, 20*time.Second)
}

func sessionSpec(tl *e2e.TestLab) {
	tl.CLI(1, "service", "create", "--quiet", "--init", "--update-monitor", "1s", "--name", "spec",
		"--env", "COLOUR=blue", "--label", "a=b", "--container-label", "c=d",
		"--restart-condition", "none", "busybox", "sh", "-c", `echo "$COLOUR $0 $1"; sleep 1000`, "one", "two words")
	on := tl.WaitRunning(1, "spec", 1, 10*time.Second)
	var host int
	if _, err := fmt.Sscanf(on[0].Node, "node%d", &host); err != nil {
		tl.T.Fatal(err)
	}

	id := tl.CLI(host, "container", "ls", "-q", "--filter", "label=c=d")
	if got := tl.CLI(host, "logs", id); got != "blue one two words" {
		tl.T.Errorf("the container said %q", got)
	}

	if got := tl.CLI(1, "service", "inspect", "spec", "--format", "{{.Spec.Labels}}"); got != "map[a:b]" {
		tl.T.Errorf("labels %q", got)
	}

	tl.CLI(1, "service", "rm", "spec")
}

func sessionRemove(tl *e2e.TestLab) {
	if got := tl.CLI(1, "service", "rm", "hello"); got != "hello" {
		tl.T.Errorf("service rm printed %q", got)
	}

	tl.WantRefusal(1, []string{"no such service: hello"}, "service", "ps", "hello")
	for n := 1; n <= 3; n++ {
		tl.WaitFor(20*time.Second, fmt.Sprintf("no container is left on node%d", n), func(context.Context) error {
			out, err := tl.TryCLI(n, "container", "ls", "-aq")
			if err != nil {
				return err
			}
			if out != "" {
				return fmt.Errorf("there are %q", out)
			}

			return nil
		})
		if a, err := tl.GetHello(lab.ClientNamespace, "http://"+tl.Host(n).Addr+":8080"); err == nil {
			tl.T.Errorf("%s still answers on node%d", a["hostname"], n)
		}
	}

	// Its name and its port are free.
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s",
		"--name", "hello", "--publish", "8080:80", "hello:2")
	for _, a := range tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.3:8080", 1, 20*time.Second) {
		if a["version"] != "2" {
			tl.T.Errorf("version %q answers", a["version"])
		}
	}
}
