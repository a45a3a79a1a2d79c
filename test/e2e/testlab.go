package e2e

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
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// TestLab is a lab with real daemons, plus helpers that fail the test on errors and timeouts. In the helpers, via is
// the number of the manager to query.
type TestLab struct {
	*lab.Lab
	T    *testing.T
	Ipv6 bool // nodes connect to each other over IPv6
}

// NewLab creates a lab for one test. On failure it logs the end of each daemon's log, and keeps the lab for
// inspection if SHOAL_KEEP_LAB is set.
func NewLab(t *testing.T, nodes int) *TestLab {
	t.Helper()
	return NewLabWith(t, lab.Options{Nodes: nodes})
}

// NewLabWith is like [NewLab], with more options.
func NewLabWith(t *testing.T, o lab.Options) *TestLab {
	t.Helper()
	o.LogLevel = "debug"
	tl := OpenLab(t)
	if err := tl.Up(t.Context(), o); err != nil {
		t.Fatal(err)
	}

	return tl
}

// OpenLab returns a lab without hosts, which is checked and removed when the test ends.
func OpenLab(t *testing.T) *TestLab {
	t.Helper()
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	l, err := lab.Open(root)
	if err != nil {
		t.Fatal(err)
	}

	RequireLab(t, l)
	tl := &TestLab{Lab: l, T: t}
	t.TempDir() // the first call orders the removal of all, which must follow the end of the tasks that write to them
	t.Cleanup(func() {
		if t.Failed() {
			tl.showLogs()
			if os.Getenv("SHOAL_KEEP_LAB") != "" {
				return
			}
		} else {
			tl.CheckNetworks()
		}

		if err := l.Down(context.Background()); err != nil {
			t.Error(err)
		}
	})

	return tl
}

// ForSubtest returns a copy that reports failures to t.
func (tl *TestLab) ForSubtest(t *testing.T) *TestLab {
	return &TestLab{Lab: tl.Lab, T: t, Ipv6: tl.Ipv6}
}

// Check fails the test if err is not nil.
func (tl *TestLab) Check(err error) {
	tl.T.Helper()
	if err != nil {
		tl.T.Fatal(err)
	}
}

func (tl *TestLab) showLogs() {
	hosts, err := tl.Hosts()
	if err != nil {
		tl.T.Log(err)
	}

	for _, h := range hosts {
		data, err := os.ReadFile(h.Log)
		if err != nil {
			tl.T.Log(err)
			continue
		}

		tl.T.Logf("The end of %s:\n%s", h.Log, data[max(0, len(data)-6000):])
	}
}

// TryCLI runs bin/shoal against host n, with a timeout of one minute.
func (tl *TestLab) TryCLI(n int, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(tl.T.Context(), time.Minute)
	defer cancel()
	return tl.Shoal(ctx, n, args...)
}

// CLI is like TryCLI but fails the test on error.
func (tl *TestLab) CLI(n int, args ...string) string {
	tl.T.Helper()
	defer LogSlow(tl.T, time.Now(), fmt.Sprintf("on node%d, shoal %.100s", n, strings.Join(args, " ")))
	out, err := tl.TryCLI(n, args...)
	if err != nil {
		tl.T.Fatalf("on node%d: %v", n, err)
	}
	return out
}

// WantRefusal runs a command that must fail with an error containing all of words.
func (tl *TestLab) WantRefusal(n int, words []string, args ...string) {
	tl.T.Helper()
	out, err := tl.TryCLI(n, args...)
	var failed *lab.ClientError
	if !errors.As(err, &failed) {
		tl.T.Errorf("on node%d, shoal %s: not refused: %v\n%s", n, strings.Join(args, " "), err, out)
		return
	}

	for _, word := range words {
		if !strings.Contains(failed.Output, word) {
			tl.T.Errorf("on node%d, shoal %s: %q is not in the refusal:\n%s",
				n, strings.Join(args, " "), word, failed.Output)
		}
	}

	if strings.Contains(failed.Output, "docker ") {
		tl.T.Errorf("the refusal speaks of docker:\n%s", failed.Output)
	}
}

// WaitFor waits until cond returns nil.
func (tl *TestLab) WaitFor(timeout time.Duration, what string, cond func(context.Context) error) {
	tl.T.Helper()
	Eventually(tl.T, timeout, what, cond)
}

// CreateSwarm creates a swarm of hosts 1 to nodes and waits until all are ready. The first hosts are the managers.
func (tl *TestLab) CreateSwarm(nodes, managers int) {
	tl.T.Helper()
	first := tl.Host(1).Addr
	if tl.Ipv6 {
		first = tl.Host(1).Addr6
	}

	tl.CLI(1, "swarm", "init", "--advertise-addr", first)
	for n := 2; n <= nodes; n++ {
		role := "worker"
		if n <= managers {
			role = "manager"
		}

		token := tl.CLI(1, "swarm", "join-token", "-q", role)
		tl.CLI(n, "swarm", "join", "--token", token, net.JoinHostPort(first, "2377"))
	}

	tl.WaitFor(20*time.Second, "all nodes are ready", func(context.Context) error {
		listed, err := tl.ListNodes(1)
		if err != nil {
			return err
		}
		if len(listed) != nodes {
			return fmt.Errorf("%d nodes", len(listed))
		}

		reachable := 0
		for _, n := range listed {
			if n.Status != "Ready" {
				return fmt.Errorf("%s is %s", n.Name, n.Status)
			}

			if n.Manager == "Leader" || n.Manager == "Reachable" {
				reachable++
			}
		}

		if reachable != managers {
			return fmt.Errorf("%d managers are reachable", reachable)
		}

		return nil
	})
}

// NodeRow is a row of `node ls`.
type NodeRow struct{ Name, Status, Manager string }

// ListNodes returns the rows of `node ls`.
func (tl *TestLab) ListNodes(via int) ([]NodeRow, error) {
	out, err := tl.TryCLI(via, "node", "ls", "--format", "{{.Hostname}}|{{.Status}}|{{.ManagerStatus}}")
	if err != nil {
		return nil, err
	}

	var all []NodeRow
	for line := range strings.Lines(out) {
		f := strings.Split(strings.TrimSpace(line), "|")
		if len(f) != 3 {
			return nil, fmt.Errorf("node ls printed %q", line)
		}

		all = append(all, NodeRow{f[0], f[1], f[2]})
	}

	return all, nil
}

// WaitNodeStatus waits until host n has the given status.
func (tl *TestLab) WaitNodeStatus(via, n int, status string, timeout time.Duration) {
	tl.T.Helper()
	name := tl.Host(n).Name
	tl.WaitFor(timeout, name+" is "+status, func(context.Context) error {
		all, err := tl.ListNodes(via)
		if err != nil {
			return err
		}

		for _, o := range all {
			if o.Name == name && o.Status == status {
				return nil
			}
		}

		return fmt.Errorf("nodes %v", all)
	})
}

// WaitLeader waits until there is a leader and returns its host number.
func (tl *TestLab) WaitLeader(via int, timeout time.Duration) int {
	tl.T.Helper()
	leader := 0
	tl.WaitFor(timeout, "there is a leader", func(context.Context) error {
		all, err := tl.ListNodes(via)
		if err != nil {
			return err
		}

		for _, o := range all {
			if o.Manager == "Leader" {
				_, err := fmt.Sscanf(o.Name, "node%d", &leader)
				return err
			}
		}

		return fmt.Errorf("nodes %v", all)
	})
	return leader
}

// RunningTasks returns the service's tasks whose desired and observed states are both running.
func (tl *TestLab) RunningTasks(ctx context.Context, via int, service string) ([]lab.Task, error) {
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

// WaitRunning waits until exactly count tasks of a service run, in distinct slots and on none of the lost hosts.
func (tl *TestLab) WaitRunning(via int, service string, count int, timeout time.Duration, lost ...int) []lab.Task {
	tl.T.Helper()
	var running []lab.Task
	tl.WaitFor(timeout, fmt.Sprintf("%d tasks of %s run", count, service), func(ctx context.Context) error {
		var err error
		running, err = tl.RunningTasks(ctx, via, service)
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

// HelloResponse holds the "name: value" lines that the hello image serves.
type HelloResponse map[string]string

// GetHello fetches url from a namespace over a new connection.
func (tl *TestLab) GetHello(namespace, url string) (HelloResponse, error) {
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

	a := HelloResponse{}
	for line := range strings.Lines(string(body)) {
		if k, v, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			a[k] = v
		}
	}

	return a, nil
}

// WaitAllRespond fetches url from a namespace until exactly count distinct tasks respond. It returns the responses by
// hostname.
func (tl *TestLab) WaitAllRespond(namespace, url string, count int, timeout time.Duration) map[string]HelloResponse {
	tl.T.Helper()
	seen := map[string]HelloResponse{}
	tl.WaitFor(timeout, fmt.Sprintf("%d tasks answer on %s", count, url), func(context.Context) error {
		clear(seen)
		for range 20 * count {
			a, err := tl.GetHello(namespace, url)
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

// CallAPI sends a raw request to the Engine API of host n and returns the status and body.
func (tl *TestLab) CallAPI(n int, method, path, body string) (int, string) {
	tl.T.Helper()
	socket := tl.Host(n).Socket
	c := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, ExpectContinueTimeout: 10 * time.Second,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	req, err := http.NewRequestWithContext(tl.T.Context(), method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		tl.T.Fatal(err)
	}

	req.Header.Set("Content-Type", "application/json")
	if len(body) > 1<<20 { // otherwise the server may close the connection mid-upload
		req.Header.Set("Expect", "100-continue")
	}

	resp, err := c.Do(req)
	if err != nil {
		tl.T.Fatal(err)
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		tl.T.Fatal(err)
	}

	return resp.StatusCode, string(data)
}

// DockerCLI runs the stock client against host n. ok is false if it is not installed.
func (tl *TestLab) DockerCLI(n int, args ...string) (out string, ok bool) {
	tl.T.Helper()
	program, err := exec.LookPath("docker")
	if err != nil {
		return "", false
	}

	cmd := exec.CommandContext(tl.T.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+tl.Host(n).Socket,
		"DOCKER_CONFIG="+filepath.Join(tl.Dir(), "client"))
	data, err := cmd.CombinedOutput()
	if err != nil {
		tl.T.Fatalf("docker %s: %v\n%s", strings.Join(args, " "), err, data)
	}

	return strings.TrimSpace(string(data)), true
}

// DaemonMemory returns a figure of /proc/PID/status, such as VmRSS, for the daemon of host n.
func (tl *TestLab) DaemonMemory(n int, figure string) (kB int) {
	tl.T.Helper()
	pid, err := tl.DaemonPID(n)
	tl.Check(err)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	tl.Check(err)

	_, rest, _ := strings.Cut(string(status), figure+":")
	_, err = fmt.Sscan(rest, &kB)
	tl.Check(err)
	return kB
}

// RequireLab skips the test without root or with -short. If l is not nil, its binaries must also be built.
func RequireLab(t *testing.T, l *lab.Lab) {
	t.Helper()
	need.Root(t)
	if l == nil {
		return
	}

	if err := l.CheckBuilt(); err != nil {
		need.Missing(t, "%v", err)
	}
}

// AllowForLoad returns the time that something may take which takes at most limit on a quiet machine. Only a run at
// full size holds the swarm to the limit itself.
func AllowForLoad(limit time.Duration) time.Duration {
	if testsize.IsFull() {
		return limit
	}
	return limit + 90*time.Second
}

// Eventually fails the test unless cond returns nil within timeout.
func Eventually(t *testing.T, timeout time.Duration, what string, cond func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), AllowForLoad(timeout))
	defer cancel()
	defer LogSlow(t, time.Now(), what)
	if err := lab.WaitPatiently(ctx, what, cond); err != nil {
		t.Fatal(err)
	}
}

// LogSlow logs a step that took a second or more, to show where the lab's tests spend their time.
func LogSlow(t *testing.T, since time.Time, what string) {
	if took := time.Since(since); took >= time.Second {
		t.Logf("%.1f s: %s", took.Seconds(), what)
	}
}
