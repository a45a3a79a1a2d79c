package lab_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// testLab is a lab with real daemons, plus helpers that fail the test on errors and timeouts. In the helpers, via is
// the number of the manager to query.
type testLab struct {
	*lab.Lab
	t    *testing.T
	ipv6 bool // nodes connect to each other over IPv6
}

// newTestLab creates a lab for one test. On failure it logs the end of each daemon's log, and keeps the lab for
// inspection if SHOAL_KEEP_LAB is set.
func newTestLab(t *testing.T, nodes int) *testLab {
	t.Helper()
	return newTestLabWith(t, lab.Options{Nodes: nodes})
}

func newTestLabWith(t *testing.T, o lab.Options) *testLab {
	t.Helper()
	o.LogLevel = "debug"
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	l, err := lab.Open(root)
	if err != nil {
		t.Fatal(err)
	}

	requireLab(t, l)
	w := &testLab{Lab: l, t: t}
	t.Cleanup(func() {
		if t.Failed() {
			w.showLogs()
			if os.Getenv("SHOAL_KEEP_LAB") != "" {
				return
			}
		} else {
			w.checkNetworks()
		}

		if err := l.Down(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := l.Up(t.Context(), o); err != nil {
		t.Fatal(err)
	}

	return w
}

// forSubtest returns a copy that reports failures to t.
func (w *testLab) forSubtest(t *testing.T) *testLab { return &testLab{Lab: w.Lab, t: t, ipv6: w.ipv6} }

func (w *testLab) showLogs() {
	hosts, err := w.Hosts()
	if err != nil {
		w.t.Log(err)
	}

	for _, h := range hosts {
		data, err := os.ReadFile(h.Log)
		if err != nil {
			w.t.Log(err)
			continue
		}

		w.t.Logf("The end of %s:\n%s", h.Log, data[max(0, len(data)-6000):])
	}
}

// tryShoal runs bin/shoal against host n, with a timeout of one minute.
func (w *testLab) tryShoal(n int, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()
	return w.Shoal(ctx, n, args...)
}

// shoal is like tryShoal but fails the test on error.
func (w *testLab) shoal(n int, args ...string) string {
	w.t.Helper()
	defer logSlow(w.t, time.Now(), fmt.Sprintf("on node%d, shoal %.100s", n, strings.Join(args, " ")))
	out, err := w.tryShoal(n, args...)
	if err != nil {
		w.t.Fatalf("on node%d: %v", n, err)
	}
	return out
}

// wantRefusal runs a command that must fail with an error containing all of words.
func (w *testLab) wantRefusal(n int, words []string, args ...string) {
	w.t.Helper()
	out, err := w.tryShoal(n, args...)
	var failed *lab.ClientError
	if !errors.As(err, &failed) {
		w.t.Errorf("on node%d, shoal %s: not refused: %v\n%s", n, strings.Join(args, " "), err, out)
		return
	}

	for _, word := range words {
		if !strings.Contains(failed.Output, word) {
			w.t.Errorf("on node%d, shoal %s: %q is not in the refusal:\n%s", n, strings.Join(args, " "), word, failed.Output)
		}
	}

	if strings.Contains(failed.Output, "docker ") {
		w.t.Errorf("the refusal speaks of docker:\n%s", failed.Output)
	}
}

// waitFor waits until cond returns nil.
func (w *testLab) waitFor(timeout time.Duration, what string, cond func(context.Context) error) {
	w.t.Helper()
	eventually(w.t, timeout, what, cond)
}

// createSwarm creates a swarm of hosts 1 to nodes and waits until all are ready. The first hosts are the managers.
func (w *testLab) createSwarm(nodes, managers int) {
	w.t.Helper()
	first := w.Host(1).Addr
	if w.ipv6 {
		first = w.Host(1).Addr6
	}

	w.shoal(1, "swarm", "init", "--advertise-addr", first)
	for n := 2; n <= nodes; n++ {
		role := "worker"
		if n <= managers {
			role = "manager"
		}

		token := w.shoal(1, "swarm", "join-token", "-q", role)
		w.shoal(n, "swarm", "join", "--token", token, net.JoinHostPort(first, "2377"))
	}

	w.waitFor(20*time.Second, "all nodes are ready", func(context.Context) error {
		listed, err := w.listNodes(1)
		if err != nil {
			return err
		}
		if len(listed) != nodes {
			return fmt.Errorf("%d nodes", len(listed))
		}

		reachable := 0
		for _, n := range listed {
			if n.status != "Ready" {
				return fmt.Errorf("%s is %s", n.name, n.status)
			}

			if n.manager == "Leader" || n.manager == "Reachable" {
				reachable++
			}
		}

		if reachable != managers {
			return fmt.Errorf("%d managers are reachable", reachable)
		}

		return nil
	})
}

// nodeRow is a row of `node ls`.
type nodeRow struct{ name, status, manager string }

func (w *testLab) listNodes(via int) ([]nodeRow, error) {
	out, err := w.tryShoal(via, "node", "ls", "--format", "{{.Hostname}}|{{.Status}}|{{.ManagerStatus}}")
	if err != nil {
		return nil, err
	}

	var all []nodeRow
	for line := range strings.Lines(out) {
		f := strings.Split(strings.TrimSpace(line), "|")
		if len(f) != 3 {
			return nil, fmt.Errorf("node ls printed %q", line)
		}

		all = append(all, nodeRow{f[0], f[1], f[2]})
	}

	return all, nil
}

// waitNodeStatus waits until host n has the given status.
func (w *testLab) waitNodeStatus(via, n int, status string, timeout time.Duration) {
	w.t.Helper()
	name := w.Host(n).Name
	w.waitFor(timeout, name+" is "+status, func(context.Context) error {
		all, err := w.listNodes(via)
		if err != nil {
			return err
		}

		for _, o := range all {
			if o.name == name && o.status == status {
				return nil
			}
		}

		return fmt.Errorf("nodes %v", all)
	})
}

// waitLeader waits until there is a leader and returns its host number.
func (w *testLab) waitLeader(via int, timeout time.Duration) int {
	w.t.Helper()
	leader := 0
	w.waitFor(timeout, "there is a leader", func(context.Context) error {
		all, err := w.listNodes(via)
		if err != nil {
			return err
		}

		for _, o := range all {
			if o.manager == "Leader" {
				_, err := fmt.Sscanf(o.name, "node%d", &leader)
				return err
			}
		}

		return fmt.Errorf("nodes %v", all)
	})
	return leader
}

// runningTasks returns the service's tasks whose desired and observed states are both running.
func (w *testLab) runningTasks(ctx context.Context, via int, service string) ([]lab.Task, error) {
	all, err := w.Tasks(ctx, via, service)
	if err != nil {
		return nil, err
	}

	var running []lab.Task
	for _, t := range all {
		if t.Desired == "Running" && strings.HasPrefix(t.State, "Running") {
			running = append(running, t)
		}
	}

	return running, nil
}

// waitRunning waits until exactly count tasks of a service run, in distinct slots and on none of the lost hosts.
func (w *testLab) waitRunning(via int, service string, count int, timeout time.Duration, lost ...int) []lab.Task {
	w.t.Helper()
	var running []lab.Task
	w.waitFor(timeout, fmt.Sprintf("%d tasks of %s run", count, service), func(ctx context.Context) error {
		var err error
		running, err = w.runningTasks(ctx, via, service)
		if err != nil {
			return err
		}

		slots := map[string]bool{}
		for _, t := range running {
			slots[t.Name] = true
			for _, n := range lost {
				if t.Node == w.Host(n).Name {
					return fmt.Errorf("%s is on %s", t.Name, t.Node)
				}
			}
		}

		if len(running) != count || len(slots) != count {
			return fmt.Errorf("%d run, in %d slots", len(running), len(slots))
		}

		return nil
	})
	return running
}

// helloResponse holds the "name: value" lines that the hello image serves.
type helloResponse map[string]string

// getHello fetches url from a namespace over a new connection.
func (w *testLab) getHello(namespace, url string) (helloResponse, error) {
	c := lab.HTTPClient(namespace, 3*time.Second)
	resp, err := c.Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}

	a := helloResponse{}
	for line := range strings.Lines(string(body)) {
		if k, v, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			a[k] = v
		}
	}

	return a, nil
}

// waitAllRespond fetches url from a namespace until exactly count distinct tasks respond. It returns the responses by
// hostname.
func (w *testLab) waitAllRespond(namespace, url string, count int, timeout time.Duration) map[string]helloResponse {
	w.t.Helper()
	seen := map[string]helloResponse{}
	w.waitFor(timeout, fmt.Sprintf("%d tasks answer on %s", count, url), func(context.Context) error {
		clear(seen)
		for range 20 * count {
			a, err := w.getHello(namespace, url)
			if err != nil {
				return err
			}

			seen[a["hostname"]] = a
		}

		if len(seen) != count {
			return fmt.Errorf("%d have", len(seen))
		}

		return nil
	})
	return seen
}

// callAPI sends a raw request to the Engine API of host n and returns the status and body.
func (w *testLab) callAPI(n int, method, path, body string) (int, string) {
	w.t.Helper()
	socket := w.Host(n).Socket
	c := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, ExpectContinueTimeout: 10 * time.Second,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	req, err := http.NewRequestWithContext(w.t.Context(), method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		w.t.Fatal(err)
	}

	req.Header.Set("Content-Type", "application/json")
	if len(body) > 1<<20 { // otherwise the server may close the connection mid-upload
		req.Header.Set("Expect", "100-continue")
	}

	resp, err := c.Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		w.t.Fatal(err)
	}

	return resp.StatusCode, string(data)
}

// docker runs the stock client against host n. ok is false if it is not installed.
func (w *testLab) docker(n int, args ...string) (out string, ok bool) {
	w.t.Helper()
	program, err := exec.LookPath("docker")
	if err != nil {
		return "", false
	}

	cmd := exec.CommandContext(w.t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+w.Host(n).Socket, "DOCKER_CONFIG="+filepath.Join(w.Dir(), "client"))
	data, err := cmd.CombinedOutput()
	if err != nil {
		w.t.Fatalf("docker %s: %v\n%s", strings.Join(args, " "), err, data)
	}

	return strings.TrimSpace(string(data)), true
}
