package cloud_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// deployLimitedStack builds and deploys the stack shop through host 1, and returns the output as one line.
func deployLimitedStack(tl *e2e.TestLab) string {
	tl.T.Helper()
	dir := tl.T.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	tl.Check(os.CopyFS(dir, os.DirFS("testdata/hoststory")))
	busybox, err := os.ReadFile("/bin/busybox")
	tl.Check(err)
	tl.Check(os.WriteFile(filepath.Join(dir, "busybox-"+runtime.GOARCH), busybox, 0o700))

	out := wantOutput(tl, 1, []string{"deploy", "-f", file}, "Revision 1 is live")
	tl.WaitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:8080/", tl.Host(1).Addr), 1, time.Minute)
	return out
}

// wantOutput runs a command that must succeed and print all of phrases, to either stream and wrapped in any way. It
// returns the output as one line.
func wantOutput(tl *e2e.TestLab, n int, args []string, phrases ...string) string {
	tl.T.Helper()
	cmd := exec.CommandContext(tl.T.Context(), filepath.Join(tl.Root, "bin", "shoal"), args...)
	cmd.Env = append(os.Environ(), "SHOAL_HOST=unix://"+tl.Host(n).Socket)
	out, err := cmd.CombinedOutput()
	if err != nil {
		tl.T.Fatalf("shoal %v: %v\n%s", args, err, out)
	}

	tl.T.Logf("shoal %v:\n%s", args, out)
	line := strings.Join(strings.Fields(string(out)), " ")
	for _, phrase := range phrases {
		if !strings.Contains(line, phrase) {
			tl.T.Errorf("shoal %v does not print %q", args, phrase)
		}
	}
	return line
}

func TestHostWithoutTheMemoryController(t *testing.T) {
	const noEffect = "its memory limit has no effect on node1"
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 2, Variants: map[int]lab.Variant{1: lab.NoMemoryController}})
	tl.CreateSwarm(1, 1)
	wantOutput(tl, 1, []string{"doctor"}, "tasks and builds run without their memory limits")

	out := deployLimitedStack(tl)
	if strings.Count(out, noEffect) != 1 || !strings.Contains(out, "cannot limit the build's memory") {
		t.Errorf("got %q, want one warning about the task and one about the build", out)
	}
	wantOutput(tl, 1, []string{"status", "shop"}, noEffect)
	wantOutput(tl, 1, strings.Fields("policy set team* --default-memory 64m"), noEffect)

	create := "service create --detach --limit-memory 32m --memory-swappiness 10 --replicas 2 --name "
	wantOutput(tl, 1, strings.Fields(create+"early hello:1"), noEffect)
	tl.WaitRunning(1, "early", 2, time.Minute)
	wantOutput(tl, 1, strings.Fields("service explain early"), noEffect,
		"on node1: Your kernel does not support memory swappiness")

	tl.CLI(2, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "worker"), tl.Host(1).Addr)
	tl.WaitNodeStatus(1, 2, "Ready", time.Minute)
	tl.CLI(1, strings.Fields(create+"late hello:1")...)
	for _, task := range tl.WaitRunning(1, "late", 2, time.Minute) {
		if task.Node != "node2" {
			t.Errorf("%s runs on %s, want node2, which enforces its limit", task.Name, task.Node)
		}
	}
	wantOutput(tl, 1, strings.Fields("service explain late"), "cannot limit memory")
}

func TestHostInAUserNamespace(t *testing.T) {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 2, Variants: map[int]lab.Variant{1: lab.UserNamespace}})
	tl.CreateSwarm(1, 1)
	report := wantOutput(tl, 1, []string{"doctor"}, "built an image with a RUN step")
	deployLimitedStack(tl)

	tl.Check(tl.Kill(t.Context(), 1))
	tl.Check(tl.Start(t.Context(), 1))
	tl.WaitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:8080/", tl.Host(1).Addr), 1, time.Minute)

	join := func(manager int) []string {
		return []string{"swarm", "join", "--token", tl.CLI(manager, "swarm", "join-token", "-q", "worker"),
			tl.Host(manager).Addr}
	}
	if !strings.Contains(report, "works only as a single server") { // an older kernel
		tl.CLI(2, join(1)...)
		return
	}

	tl.WantRefusal(2, []string{"single server", "virtual machine"}, join(1)...)
	tl.CLI(1, "swarm", "leave", "--force")
	tl.CLI(2, "swarm", "init", "--advertise-addr", tl.Host(2).Addr)
	tl.WantRefusal(1, []string{"single server", "virtual machine"}, join(2)...)
}
