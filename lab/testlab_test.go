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
	tl := openTestLab(t)
	if err := tl.Up(t.Context(), o); err != nil {
		t.Fatal(err)
	}

	return tl
}

// openTestLab returns a lab without hosts, which is checked and removed when the test ends.
func openTestLab(t *testing.T) *testLab {
	t.Helper()
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	l, err := lab.Open(root)
	if err != nil {
		t.Fatal(err)
	}

	requireLab(t, l)
	tl := &testLab{Lab: l, t: t}
	t.TempDir() // the first call orders the removal of all, which must follow the end of the tasks that write to them
	t.Cleanup(func() {
		if t.Failed() {
			tl.showLogs()
			if os.Getenv("SHOAL_KEEP_LAB") != "" {
				return
			}
		} else {
			tl.checkNetworks()
		}

		if err := l.Down(context.Background()); err != nil {
			t.Error(err)
		}
	})

	return tl
}

// forSubtest returns a copy that reports failures to t.
func (tl *testLab) forSubtest(t *testing.T) *testLab {
	return &testLab{Lab: tl.Lab, t: t, ipv6: tl.ipv6}
}

func (tl *testLab) check(err error) {
	tl.t.Helper()
	if err != nil {
		tl.t.Fatal(err)
	}
}

func (tl *testLab) showLogs() {
	hosts, err := tl.Hosts()
	if err != nil {
		tl.t.Log(err)
	}

	for _, h := range hosts {
		data, err := os.ReadFile(h.Log)
		if err != nil {
			tl.t.Log(err)
			continue
		}

		tl.t.Logf("The end of %s:\n%s", h.Log, data[max(0, len(data)-6000):])
	}
}

// tryShoal runs bin/shoal against host n, with a timeout of one minute.
func (tl *testLab) tryShoal(n int, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(tl.t.Context(), time.Minute)
	defer cancel()
	return tl.Shoal(ctx, n, args...)
}

// shoal is like tryShoal but fails the test on error.
func (tl *testLab) shoal(n int, args ...string) string {
	tl.t.Helper()
	defer logSlow(tl.t, time.Now(), fmt.Sprintf("on node%d, shoal %.100s", n, strings.Join(args, " ")))
	out, err := tl.tryShoal(n, args...)
	if err != nil {
		tl.t.Fatalf("on node%d: %v", n, err)
	}
	return out
}

// wantRefusal runs a command that must fail with an error containing all of words.
func (tl *testLab) wantRefusal(n int, words []string, args ...string) {
	tl.t.Helper()
	out, err := tl.tryShoal(n, args...)
	var failed *lab.ClientError
	if !errors.As(err, &failed) {
		tl.t.Errorf("on node%d, shoal %s: not refused: %v\n%s", n, strings.Join(args, " "), err, out)
		return
	}

	for _, word := range words {
		if !strings.Contains(failed.Output, word) {
			tl.t.Errorf("on node%d, shoal %s: %q is not in the refusal:\n%s",
				n, strings.Join(args, " "), word, failed.Output)
		}
	}

	if strings.Contains(failed.Output, "docker ") {
		tl.t.Errorf("the refusal speaks of docker:\n%s", failed.Output)
	}
}

// waitFor waits until cond returns nil.
func (tl *testLab) waitFor(timeout time.Duration, what string, cond func(context.Context) error) {
	tl.t.Helper()
	eventually(tl.t, timeout, what, cond)
}

// createSwarm creates a swarm of hosts 1 to nodes and waits until all are ready. The first hosts are the managers.
func (tl *testLab) createSwarm(nodes, managers int) {
	tl.t.Helper()
	first := tl.Host(1).Addr
	if tl.ipv6 {
		first = tl.Host(1).Addr6
	}

	tl.shoal(1, "swarm", "init", "--advertise-addr", first)
	for n := 2; n <= nodes; n++ {
		role := "worker"
		if n <= managers {
			role = "manager"
		}

		token := tl.shoal(1, "swarm", "join-token", "-q", role)
		tl.shoal(n, "swarm", "join", "--token", token, net.JoinHostPort(first, "2377"))
	}

	tl.waitFor(20*time.Second, "all nodes are ready", func(context.Context) error {
		listed, err := tl.listNodes(1)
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

func (tl *testLab) listNodes(via int) ([]nodeRow, error) {
	out, err := tl.tryShoal(via, "node", "ls", "--format", "{{.Hostname}}|{{.Status}}|{{.ManagerStatus}}")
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
func (tl *testLab) waitNodeStatus(via, n int, status string, timeout time.Duration) {
	tl.t.Helper()
	name := tl.Host(n).Name
	tl.waitFor(timeout, name+" is "+status, func(context.Context) error {
		all, err := tl.listNodes(via)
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
func (tl *testLab) waitLeader(via int, timeout time.Duration) int {
	tl.t.Helper()
	leader := 0
	tl.waitFor(timeout, "there is a leader", func(context.Context) error {
		all, err := tl.listNodes(via)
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
func (tl *testLab) runningTasks(ctx context.Context, via int, service string) ([]lab.Task, error) {
	all, err := tl.Tasks(ctx, via, service)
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
func (tl *testLab) waitRunning(via int, service string, count int, timeout time.Duration, lost ...int) []lab.Task {
	tl.t.Helper()
	var running []lab.Task
	tl.waitFor(timeout, fmt.Sprintf("%d tasks of %s run", count, service), func(ctx context.Context) error {
		var err error
		running, err = tl.runningTasks(ctx, via, service)
		if err != nil {
			return err
		}

		slots := map[string]bool{}
		for _, t := range running {
			slots[t.Name] = true
			for _, n := range lost {
				if t.Node == tl.Host(n).Name {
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
func (tl *testLab) getHello(namespace, url string) (helloResponse, error) {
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
func (tl *testLab) waitAllRespond(namespace, url string, count int, timeout time.Duration) map[string]helloResponse {
	tl.t.Helper()
	seen := map[string]helloResponse{}
	tl.waitFor(timeout, fmt.Sprintf("%d tasks answer on %s", count, url), func(context.Context) error {
		clear(seen)
		for range 20 * count {
			a, err := tl.getHello(namespace, url)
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
func (tl *testLab) callAPI(n int, method, path, body string) (int, string) {
	tl.t.Helper()
	socket := tl.Host(n).Socket
	c := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, ExpectContinueTimeout: 10 * time.Second,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	req, err := http.NewRequestWithContext(tl.t.Context(), method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		tl.t.Fatal(err)
	}

	req.Header.Set("Content-Type", "application/json")
	if len(body) > 1<<20 { // otherwise the server may close the connection mid-upload
		req.Header.Set("Expect", "100-continue")
	}

	resp, err := c.Do(req)
	if err != nil {
		tl.t.Fatal(err)
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		tl.t.Fatal(err)
	}

	return resp.StatusCode, string(data)
}

// docker runs the stock client against host n. ok is false if it is not installed.
func (tl *testLab) docker(n int, args ...string) (out string, ok bool) {
	tl.t.Helper()
	program, err := exec.LookPath("docker")
	if err != nil {
		return "", false
	}

	cmd := exec.CommandContext(tl.t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+tl.Host(n).Socket,
		"DOCKER_CONFIG="+filepath.Join(tl.Dir(), "client"))
	data, err := cmd.CombinedOutput()
	if err != nil {
		tl.t.Fatalf("docker %s: %v\n%s", strings.Join(args, " "), err, data)
	}

	return strings.TrimSpace(string(data)), true
}

// daemonMemory returns a figure of /proc/PID/status, such as VmRSS, for the daemon of host n.
func (tl *testLab) daemonMemory(n int, figure string) (kB int) {
	tl.t.Helper()
	pid, err := tl.DaemonPID(n)
	tl.check(err)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	tl.check(err)

	_, rest, _ := strings.Cut(string(status), figure+":")
	_, err = fmt.Sscan(rest, &kB)
	tl.check(err)
	return kB
}
