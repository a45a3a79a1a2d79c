package lab_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestAnywhere uses both clients to reach a container through managers on other nodes, also across a leader failure.
func TestAnywhere(t *testing.T) {
	tl := newTestLab(t, 4)
	tl.createSwarm(4, 3)
	tl.shoal(1, "service", "create", "--quiet", "--update-monitor", "1s", "--init",
		"--name", "web", "--constraint", "node.hostname==node4",
		"busybox", "sh", "-c", "echo hello; exec sleep 1000")
	tl.waitRunning(1, "web", 1, 20*time.Second)
	steps := []struct {
		name string
		do   func(*testLab)
	}{
		{"by its name", anywhereByName},
		{"a node by its name", anywhereByNode},
		{"the whole swarm", anywhereSwarm},
		{"how long it takes", anywhereTime},
		{"the leader is killed", anywhereLeaderLoss},
		{"the node is killed", anywhereNodeLoss},
	}
	for _, s := range steps {
		if !t.Run(s.name, func(t *testing.T) { s.do(tl.forSubtest(t)) }) {
			t.Fatal("later steps depend on this one")
		}
	}
}

func anywhereByName(tl *testLab) {
	task := tl.shoal(1, "service", "ps", "-q", "--no-trunc", "web")
	for n := 1; n <= 3; n++ {
		for _, name := range []string{"web.1", "web.1." + task, task, task[:12]} {
			if got := tl.shoal(n, "exec", name, "echo", "there"); got != "there" {
				tl.t.Errorf("node%d, exec in %s: %q", n, name, got)
			}

			if got := tl.shoal(n, "logs", name); got != "hello" {
				tl.t.Errorf("node%d, logs of %s: %q", n, name, got)
			}
		}

		if got, ok := tl.docker(n, "exec", "-t", "web.1."+task, "tty"); ok && !strings.HasPrefix(got, "/dev/pts/") {
			tl.t.Errorf("node%d, the stock client's terminal is %q", n, got)
		}
	}

	anywhereTerminal(tl)
	// As in Docker, inspecting a task ID shows the task rather than its container.
	if got := tl.shoal(2, "inspect", "--format", "{{.DesiredState}}", task); got != "running" {
		tl.t.Errorf("inspect of the task: %q", got)
	}

	file := filepath.Join(tl.t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("carried\n"), 0o644); err != nil {
		tl.t.Fatal(err)
	}

	tl.shoal(2, "cp", file, "web.1:/tmp/there")
	if got := tl.shoal(3, "exec", "web.1", "cat", "/tmp/there"); got != "carried" {
		tl.t.Errorf("the file that was copied has %q", got)
	}

	tl.shoal(3, "cp", "web.1:/tmp/there", file+"2")
	if data, err := os.ReadFile(file + "2"); err != nil || string(data) != "carried\n" {
		tl.t.Errorf("it comes back as %q, %v", data, err)
	}

	if got := tl.shoal(2, "top", "web.1"); !strings.Contains(got, "sleep 1000") {
		tl.t.Errorf("top: %s", got)
	}

	if got := tl.shoal(2, "stats", "--no-stream", "--format", "{{.Name}}", "web.1"); got != "web.1."+task {
		tl.t.Errorf("stats: %q", got)
	}

	tl.wantRefusal(2, []string{"No such container: web.2"}, "exec", "web.2", "true")
	var failed interface{ ExitCode() int }
	_, err := tl.tryShoal(2, "exec", "web.1", "sh", "-c", "exit 7")
	if err == nil || errors.As(err, &failed) && failed.ExitCode() != 7 {
		tl.t.Errorf("the exit code of an exec: %v", err)
	}
}

// anywhereTerminal checks that the stock client's terminal size reaches an exec on another node.
func anywhereTerminal(tl *testLab) {
	script, err := exec.LookPath("script")
	docker, derr := exec.LookPath("docker")
	if err != nil || derr != nil {
		return
	}

	line := "stty cols 91 rows 17; " + docker + " -H unix://" + tl.Host(2).Socket +
		" exec -it web.1 sh -c 'until [ \"$(stty size)\" = \"17 91\" ]; do sleep 0.1; done; tty; echo done'"
	ctx, cancel := context.WithTimeout(tl.t.Context(), 20*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, script, "-qec", line, "/dev/null").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "/dev/pts/") || !strings.Contains(string(out), "done") {
		tl.t.Errorf("exec -it of the stock client: %q, %v", out, err)
	}
}

func anywhereByNode(tl *testLab) {
	for n := 1; n <= 3; n++ {
		if got := tl.shoal(n, "--node", "node4", "ps", "--format", "{{.Image}}"); !strings.HasPrefix(got, "busybox") {
			tl.t.Errorf("node%d, the containers of node4: %q", n, got)
		}

		if got := tl.shoal(n, "--node", "node4", "info", "--format", "{{.Name}}"); got != "node4" {
			tl.t.Errorf("node%d: the node is %q", n, got)
		}
	}

	tl.shoal(1, "--node", "node4", "run", "-d", "--name", "alone", "busybox", "sleep", "1000")
	if got := tl.shoal(4, "exec", "alone", "echo", "here"); got != "here" {
		tl.t.Errorf("the remotely started container printed %q", got)
	}

	tl.shoal(3, "--node", "node4", "rm", "-f", "alone")
	tl.wantRefusal(1, []string{"node nobody not found"}, "--node", "nobody", "ps")
	tl.wantRefusal(4, []string{"This node is not a swarm manager."}, "--node", "node1", "ps")
}

func anywhereSwarm(tl *testLab) {
	tl.shoal(2, "run", "-d", "--name", "own", "busybox", "sleep", "1000")
	got := tl.shoal(1, "ps", "--swarm", "--format", "{{.Node}} {{.Names}}")
	if lines := strings.Split(got, "\n"); len(lines) != 2 || lines[0] != "node2 own" || !strings.HasPrefix(lines[1], "node4 web.1.") {
		tl.t.Errorf("ps --swarm:\n%s", got)
	}

	if got := tl.shoal(1, "ps", "--swarm"); !strings.HasPrefix(got, "NODE ") {
		tl.t.Errorf("ps --swarm:\n%s", got)
	}

	begun := fmt.Sprint(time.Now().Unix() - 60)
	tl.shoal(2, "rm", "-f", "own")
	tl.shoal(3, "exec", "web.1", "true")
	events := tl.shoal(1, "events", "--swarm", "--since", begun, "--until", fmt.Sprint(time.Now().Unix()+1),
		"--format", "{{.TimeNano}} {{.Action}} {{.Actor.Attributes.node}}")
	lines := strings.Split(events, "\n")
	for _, want := range []string{"destroy node2", "exec_start: true node4"} {
		if !slices.ContainsFunc(lines, func(l string) bool { return strings.HasSuffix(l, " "+want) }) {
			tl.t.Errorf("%s is not in the events:\n%s", want, events)
		}
	}

	if !slices.IsSorted(lines) {
		tl.t.Errorf("the events are not in the order of time:\n%s", events)
	}

	usage := tl.shoal(2, "top", "--no-stream",
		"--format", "{{range .Tasks}}{{.Node}} {{.Memory}}{{end}} {{len .Nodes}}")
	if !strings.HasPrefix(usage, "node4 ") || strings.HasPrefix(usage, "node4 0 ") || !strings.HasSuffix(usage, " 4") {
		tl.t.Errorf("top: %q", usage)
	}
}

// anywhereTime logs the overhead of forwarding to another node. See bench for figures from an idle machine.
func anywhereTime(tl *testLab) {
	id := tl.shoal(4, "ps", "-q")
	medianExec := func(via int, name string) time.Duration {
		var all []time.Duration
		for range 7 {
			began := time.Now()
			tl.shoal(via, "exec", name, "true")
			all = append(all, time.Since(began))
		}

		slices.Sort(all)
		return all[len(all)/2]
	}
	local, remote := medianExec(4, id), medianExec(2, "web.1")
	tl.t.Logf("an exec on its own node takes %s, through a manager %s", local, remote)
}

// anywhereLeaderLoss kills the leader while an exec and `logs -f` run through another manager. Each must either
// continue or, if the node's link went to the leader, fail with an error.
func anywhereLeaderLoss(tl *testLab) {
	leader := tl.waitLeader(2, 10*time.Second)
	via := leader%3 + 1
	type result struct {
		out string
		err error
	}
	run := func(args ...string) <-chan result {
		ch := make(chan result, 1)
		go func() {
			out, err := tl.tryShoal(via, args...)
			ch <- result{out, err}
		}()
		return ch
	}
	command := run("exec", "web.1", "sh", "-c", "echo begun; touch /tmp/begun; sleep 4; echo done")
	logs := run("logs", "-f", "web.1")
	file := filepath.Join(tl.t.TempDir(), "log")
	service := tl.shoalToFile(file, via, "service", "logs", "--raw", "-f", "web")
	waitForLog := func(want string) {
		tl.waitFor(20*time.Second, "the log has no gap and no line twice", func(context.Context) error {
			data, err := os.ReadFile(file)
			if err == nil && string(data) != want {
				err = fmt.Errorf("it is %q, want %q", data, want)
			}

			return err
		})
	}
	waitForLog("hello\n")
	tl.waitFor(10*time.Second, "the command runs", func(context.Context) error {
		_, err := tl.tryShoal(4, "exec", tl.shoal(4, "ps", "-q"), "test", "-e", "/tmp/begun")
		return err
	})
	verifyChanges := tl.startChanges(via)
	if err := tl.Kill(tl.t.Context(), leader); err != nil {
		tl.t.Fatal(err)
	}

	verifyChanges()
	e := <-command
	if completed := strings.HasSuffix(e.out, "done"); completed != (e.err == nil) {
		tl.t.Errorf("the exec ended silently: %q, %v", e.out, e.err)
	}

	tl.t.Logf("the exec: %q, %v", e.out, e.err)
	// A retry succeeds under the new leader.
	tl.waitFor(20*time.Second, "the container can be reached again", func(context.Context) error {
		_, err := tl.tryShoal(via, "exec", "web.1", "true")
		return err
	})
	tl.shoal(via, "exec", "web.1", "sh", "-c", "echo goodbye >/proc/1/fd/1")
	waitForLog("hello\ngoodbye\n")
	// The service log also picks up a task that is replaced under the new leader.
	tl.shoal(via, "service", "update", "--quiet", "--force", "web")
	waitForLog("hello\ngoodbye\nhello\n")
	tl.shoal(via, "service", "rm", "web")
	if err := <-service; err != nil {
		tl.t.Errorf("the end of the service's log: %v", err)
	}

	waitForLog("hello\ngoodbye\nhello\n")
	l := <-logs
	if strings.HasSuffix(l.out, "goodbye") != (l.err == nil) {
		tl.t.Errorf("the log that was followed ended silently: %q, %v", l.out, l.err)
	}

	if err := tl.Start(tl.t.Context(), leader); err != nil {
		tl.t.Fatal(err)
	}

	tl.waitNodeStatus(via, leader, "Ready", 20*time.Second)
}

// shoalToFile starts shoal with its output redirected to file. The channel receives its result.
func (tl *testLab) shoalToFile(file string, n int, args ...string) <-chan error {
	tl.t.Helper()
	f, err := os.Create(file)
	if err != nil {
		tl.t.Fatal(err)
	}

	cmd := exec.CommandContext(tl.t.Context(), filepath.Join(tl.Root, "bin", "shoal"),
		append([]string{"-H", "unix://" + tl.Host(n).Socket}, args...)...)
	cmd.Stdout = f
	if err := cmd.Start(); err != nil {
		tl.t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		f.Close()
	}()
	return ended
}

func anywhereNodeLoss(tl *testLab) {
	if err := tl.Kill(tl.t.Context(), 4); err != nil {
		tl.t.Fatal(err)
	}
	tl.waitNodeStatus(1, 4, "Down", nodeDownTimeout+slack)
	tl.wantRefusal(1, []string{"node node4 is not available"}, "--node", "node4", "ps")
	if out := tl.shoal(1, "ps", "--swarm"); strings.Contains(out, "node4") {
		tl.t.Errorf("ps --swarm:\n%s", out)
	}
}
