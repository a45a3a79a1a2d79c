package cluster_test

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

	"shoal.dev/shoal/test/e2e"
)

// TestAnywhere uses both clients to reach a container through managers on other nodes, also across a leader failure.
func TestAnywhere(t *testing.T) {
	tl := e2e.NewLab(t, 4)
	tl.CreateSwarm(4, 3)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--init",
		"--name", "web", "--constraint", "node.hostname==node4",
		"busybox", "sh", "-c", "echo hello; exec sleep 1000")
	tl.WaitRunning(1, "web", 1, 20*time.Second)
	steps := []struct {
		name string
		do   func(*e2e.TestLab)
	}{
		{"by its name", anywhereByName},
		{"a node by its name", anywhereByNode},
		{"the whole swarm", anywhereSwarm},
		{"how long it takes", anywhereTime},
		{"the leader is killed", anywhereLeaderLoss},
		{"the node is killed", anywhereNodeLoss},
	}
	for _, s := range steps {
		if !t.Run(s.name, func(t *testing.T) { s.do(tl.ForSubtest(t)) }) {
			t.Fatal("later steps depend on this one")
		}
	}
}

func anywhereByName(tl *e2e.TestLab) {
	task := tl.CLI(1, "service", "ps", "-q", "--no-trunc", "web")
	for n := 1; n <= 3; n++ {
		for _, name := range []string{"web.1", "web.1." + task, task, task[:12]} {
			if got := tl.CLI(n, "exec", name, "echo", "there"); got != "there" {
				tl.T.Errorf("node%d, exec in %s: %q", n, name, got)
			}

			if got := tl.CLI(n, "logs", name); got != "hello" {
				tl.T.Errorf("node%d, logs of %s: %q", n, name, got)
			}
		}

		if got, ok := tl.DockerCLI(n, "exec", "-t", "web.1."+task, "tty"); ok && !strings.HasPrefix(got, "/dev/pts/") {
			tl.T.Errorf("node%d, the stock client's terminal is %q", n, got)
		}
	}

	anywhereTerminal(tl)
	// As in Docker, inspecting a task ID shows the task rather than its container.
	if got := tl.CLI(2, "inspect", "--format", "{{.DesiredState}}", task); got != "running" {
		tl.T.Errorf("inspect of the task: %q", got)
	}

	file := filepath.Join(tl.T.TempDir(), "file")
	if err := os.WriteFile(file, []byte("carried\n"), 0o644); err != nil {
		tl.T.Fatal(err)
	}

	tl.CLI(2, "cp", file, "web.1:/tmp/there")
	if got := tl.CLI(3, "exec", "web.1", "cat", "/tmp/there"); got != "carried" {
		tl.T.Errorf("the file that was copied has %q", got)
	}

	tl.CLI(3, "cp", "web.1:/tmp/there", file+"2")
	if data, err := os.ReadFile(file + "2"); err != nil || string(data) != "carried\n" {
		tl.T.Errorf("it comes back as %q, %v", data, err)
	}

	if got := tl.CLI(2, "top", "web.1"); !strings.Contains(got, "sleep 1000") {
		tl.T.Errorf("top: %s", got)
	}

	if got := tl.CLI(2, "stats", "--no-stream", "--format", "{{.Name}}", "web.1"); got != "web.1."+task {
		tl.T.Errorf("stats: %q", got)
	}

	tl.WantRefusal(2, []string{"No such container: web.2"}, "exec", "web.2", "true")
	var failed interface{ ExitCode() int }
	_, err := tl.TryCLI(2, "exec", "web.1", "sh", "-c", "exit 7")
	if err == nil || errors.As(err, &failed) && failed.ExitCode() != 7 {
		tl.T.Errorf("the exit code of an exec: %v", err)
	}
}

// anywhereTerminal checks that the stock client's terminal size reaches an exec on another node.
func anywhereTerminal(tl *e2e.TestLab) {
	script, err := exec.LookPath("script")
	docker, derr := exec.LookPath("docker")
	if err != nil || derr != nil {
		return
	}

	line := "stty cols 91 rows 17; " + docker + " -H unix://" + tl.Host(2).Socket +
		" exec -it web.1 sh -c 'until [ \"$(stty size)\" = \"17 91\" ]; do sleep 0.1; done; tty; echo done'"
	ctx, cancel := context.WithTimeout(tl.T.Context(), 20*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, script, "-qec", line, "/dev/null").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "/dev/pts/") || !strings.Contains(string(out), "done") {
		tl.T.Errorf("exec -it of the stock client: %q, %v", out, err)
	}
}

func anywhereByNode(tl *e2e.TestLab) {
	for n := 1; n <= 3; n++ {
		if got := tl.CLI(n, "--node", "node4", "ps", "--format", "{{.Image}}"); !strings.HasPrefix(got, "busybox") {
			tl.T.Errorf("node%d, the containers of node4: %q", n, got)
		}

		if got := tl.CLI(n, "--node", "node4", "info", "--format", "{{.Name}}"); got != "node4" {
			tl.T.Errorf("node%d: the node is %q", n, got)
		}
	}

	tl.CLI(1, "--node", "node4", "run", "-d", "--name", "alone", "busybox", "sleep", "1000")
	if got := tl.CLI(4, "exec", "alone", "echo", "here"); got != "here" {
		tl.T.Errorf("the remotely started container printed %q", got)
	}

	tl.CLI(3, "--node", "node4", "rm", "-f", "alone")
	tl.WantRefusal(1, []string{"node nobody not found"}, "--node", "nobody", "ps")
	tl.WantRefusal(4, []string{"This node is not a swarm manager."}, "--node", "node1", "ps")
}

func anywhereSwarm(tl *e2e.TestLab) {
	tl.CLI(2, "run", "-d", "--name", "own", "busybox", "sleep", "1000")
	got := tl.CLI(1, "ps", "--swarm", "--format", "{{.Node}} {{.Names}}")
	if lines := strings.Split(got, "\n"); len(lines) != 2 || lines[0] != "node2 own" ||
		!strings.HasPrefix(lines[1], "node4 web.1.") {
		tl.T.Errorf("ps --swarm:\n%s", got)
	}

	if got := tl.CLI(1, "ps", "--swarm"); !strings.HasPrefix(got, "NODE ") {
		tl.T.Errorf("ps --swarm:\n%s", got)
	}

	begun := fmt.Sprint(time.Now().Unix() - 60)
	tl.CLI(2, "rm", "-f", "own")
	tl.CLI(3, "exec", "web.1", "true")
	events := tl.CLI(1, "events", "--swarm", "--since", begun, "--until", fmt.Sprint(time.Now().Unix()+1),
		"--format", "{{.TimeNano}} {{.Action}} {{.Actor.Attributes.node}}")
	lines := strings.Split(events, "\n")
	for _, want := range []string{"destroy node2", "exec_start: true node4"} {
		if !slices.ContainsFunc(lines, func(l string) bool { return strings.HasSuffix(l, " "+want) }) {
			tl.T.Errorf("%s is not in the events:\n%s", want, events)
		}
	}

	if !slices.IsSorted(lines) {
		tl.T.Errorf("the events are not in the order of time:\n%s", events)
	}

	usage := tl.CLI(2, "top", "--no-stream",
		"--format", "{{range .Tasks}}{{.Node}} {{.Memory}}{{end}} {{len .Nodes}}")
	if !strings.HasPrefix(usage, "node4 ") || strings.HasPrefix(usage, "node4 0 ") || !strings.HasSuffix(usage, " 4") {
		tl.T.Errorf("top: %q", usage)
	}
}

// anywhereTime logs the overhead of forwarding to another node. See bench for figures from an idle machine.
func anywhereTime(tl *e2e.TestLab) {
	id := tl.CLI(4, "ps", "-q")
	medianExec := func(via int, name string) time.Duration {
		var all []time.Duration
		for range 7 {
			began := time.Now()
			tl.CLI(via, "exec", name, "true")
			all = append(all, time.Since(began))
		}

		slices.Sort(all)
		return all[len(all)/2]
	}
	local, remote := medianExec(4, id), medianExec(2, "web.1")
	tl.T.Logf("an exec on its own node takes %s, through a manager %s", local, remote)
}

// anywhereLeaderLoss kills the leader while an exec and `logs -f` run through another manager. Each must either
// continue or, if the node's link went to the leader, fail with an error.
func anywhereLeaderLoss(tl *e2e.TestLab) {
	leader := tl.WaitLeader(2, 10*time.Second)
	via := leader%3 + 1
	type result struct {
		out string
		err error
	}
	run := func(args ...string) <-chan result {
		ch := make(chan result, 1)
		go func() {
			out, err := tl.TryCLI(via, args...)
			ch <- result{out, err}
		}()
		return ch
	}
	command := run("exec", "web.1", "sh", "-c", "echo begun; touch /tmp/begun; sleep 4; echo done")
	logs := run("logs", "-f", "web.1")
	file := filepath.Join(tl.T.TempDir(), "log")
	service := shoalToFile(tl, file, via, "service", "logs", "--raw", "-f", "web")
	waitForLog := func(want string) {
		tl.WaitFor(20*time.Second, "the log has no gap and no line twice", func(context.Context) error {
			data, err := os.ReadFile(file)
			if err == nil && string(data) != want {
				err = fmt.Errorf("it is %q, want %q", data, want)
			}

			return err
		})
	}
	waitForLog("hello\n")
	tl.WaitFor(10*time.Second, "the command runs", func(context.Context) error {
		_, err := tl.TryCLI(4, "exec", tl.CLI(4, "ps", "-q"), "test", "-e", "/tmp/begun")
		return err
	})
	verifyChanges := startChanges(tl, via)
	if err := tl.Kill(tl.T.Context(), leader); err != nil {
		tl.T.Fatal(err)
	}

	verifyChanges()
	e := <-command
	if completed := strings.HasSuffix(e.out, "done"); completed != (e.err == nil) {
		tl.T.Errorf("the exec ended silently: %q, %v", e.out, e.err)
	}

	tl.T.Logf("the exec: %q, %v", e.out, e.err)
	// A retry succeeds under the new leader.
	tl.WaitFor(20*time.Second, "the container can be reached again", func(context.Context) error {
		_, err := tl.TryCLI(via, "exec", "web.1", "true")
		return err
	})
	tl.CLI(via, "exec", "web.1", "sh", "-c", "echo goodbye >/proc/1/fd/1")
	waitForLog("hello\ngoodbye\n")
	// The service log also picks up a task that is replaced under the new leader.
	tl.CLI(via, "service", "update", "--quiet", "--force", "web")
	waitForLog("hello\ngoodbye\nhello\n")
	tl.CLI(via, "service", "rm", "web")
	if err := <-service; err != nil {
		tl.T.Errorf("the end of the service's log: %v", err)
	}

	waitForLog("hello\ngoodbye\nhello\n")
	l := <-logs
	if strings.HasSuffix(l.out, "goodbye") != (l.err == nil) {
		tl.T.Errorf("the log that was followed ended silently: %q, %v", l.out, l.err)
	}

	if err := tl.Start(tl.T.Context(), leader); err != nil {
		tl.T.Fatal(err)
	}

	tl.WaitNodeStatus(via, leader, "Ready", 20*time.Second)
}

// shoalToFile starts shoal with its output redirected to file. The channel receives its result.
func shoalToFile(tl *e2e.TestLab, file string, n int, args ...string) <-chan error {
	tl.T.Helper()
	f, err := os.Create(file)
	if err != nil {
		tl.T.Fatal(err)
	}

	cmd := exec.CommandContext(tl.T.Context(), filepath.Join(tl.Root, "bin", "shoal"),
		append([]string{"-H", "unix://" + tl.Host(n).Socket}, args...)...)
	cmd.Stdout = f
	if err := cmd.Start(); err != nil {
		tl.T.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		f.Close()
	}()
	return ended
}

func anywhereNodeLoss(tl *e2e.TestLab) {
	if err := tl.Kill(tl.T.Context(), 4); err != nil {
		tl.T.Fatal(err)
	}
	tl.WaitNodeStatus(1, 4, "Down", nodeDownTimeout+slack)
	tl.WantRefusal(1, []string{"node node4 is not available"}, "--node", "node4", "ps")
	if out := tl.CLI(1, "ps", "--swarm"); strings.Contains(out, "node4") {
		tl.T.Errorf("ps --swarm:\n%s", out)
	}
}
