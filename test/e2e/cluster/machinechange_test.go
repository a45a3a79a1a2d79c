package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

func TestAWorkerIsReachedAtItsNewAddress(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "-d", "--name", "web", "-p", "8080:80", "--constraint", "node.role==worker",
		"hello:1")
	url := "http://" + tl.Host(1).Addr + ":8080/"

	addr := tl.Host(2).Addr
	moveTo := func(next string) {
		script := fmt.Sprintf("ip addr del %s/24 dev eth0 && ip addr add %s/24 dev eth0", addr, next)
		tl.Check(tl.Command(t.Context(), 2, "sh", "-c", script).Run())
		addr = next
	}
	wantReached := func() {
		tl.WaitMention(1, addr+" ready", "node", "inspect", "-f", "{{.Status.Addr}} {{.Status.State}}", "node2")
		tl.WaitAllRespond(lab.ClientNamespace, url, 1, time.Minute)
	}
	wantReached()

	moveTo(tl.Host(7).Addr)
	wantReached()

	tl.CLI(1, "swarm", "update", "--encrypt")
	moveTo(tl.Host(8).Addr)
	wantReached()

	tl.Check(tl.Kill(t.Context(), 2))
	tl.Check(tl.Start(t.Context(), 2))
	addr = tl.Host(2).Addr
	wantReached()
}

func TestACloneIsRefused(t *testing.T) {
	const original, clone = 3, 4
	ctx, tl := t.Context(), e2e.NewLab(t, 4)
	tl.CreateSwarm(3, 2)
	tl.CLI(1, "service", "create", "-d", "--name", "web", "--constraint", "node.role==worker", "hello:1")
	task := tl.WaitRunning(1, "web", 1, time.Minute)[0]

	tl.Check(tl.Kill(ctx, clone))
	tl.Check(tl.Command(ctx, 1, "cp", "-a", filepath.Join(tl.Host(original).Data, "swarm"), tl.Host(clone).Data).Run())
	tl.Check(tl.Start(ctx, clone))

	first, second := tl.Host(original).Addr, tl.Host(clone).Addr
	tl.WaitMention(clone, "node3 is at "+first+", so its clone at "+second+" is refused", "info")
	tl.WaitMention(1, "at "+first+" has a clone at "+second, "swarm", "health")
	tl.WaitMention(1, "node-clone", "alert", "ls")

	// The clone neither slips in while the original is away, nor says goodbye in its name.
	tl.Check(tl.StopDaemon(ctx, original))
	tl.CLI(clone, "swarm", "leave")
	tl.Check(tl.Start(ctx, original))
	tl.WaitNodeStatus(1, original, "Ready", time.Minute)
	if got := tl.WaitRunning(1, "web", 1, time.Minute)[0]; got.ID != task.ID {
		t.Errorf("the task is %+v, want it still %+v", got, task)
	}

	tl.CLI(clone, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "worker"), tl.Host(1).Addr)
	tl.WaitNodeStatus(1, clone, "Ready", time.Minute)
}

func TestNodeReboot(t *testing.T) {
	ctx, tl := t.Context(), e2e.NewLab(t, 4)
	tl.CreateSwarm(4, 3)
	tl.WantRefusal(1, []string{"namespace of another machine"}, "node", "reboot", "--all", "--dry-run")

	requests := t.TempDir() // a host asks for its reboot by a file with its number
	for n := 1; n <= 4; n++ {
		tl.RestartWith(n, "reboot-command", []string{"touch", filepath.Join(requests, fmt.Sprint(n))})
		tl.WaitNodeStatus(n%3+1, n, "Ready", time.Minute)
	}
	tl.CLI(1, "service", "create", "--name", "web", "--mode", "global", "hello:1")
	tl.WantRefusal(1, []string{"nothing was rebooted"}, "node", "reboot", "--all")

	ended := make(chan error, 1)
	reboot := func(args ...string) {
		_, err := tl.Shoal(ctx, 1, append([]string{"node", "reboot", "--yes"}, args...)...)
		ended <- err
	}
	powerOffNext := func() (n int) {
		tl.WaitFor(2*time.Minute, "one host asks for its reboot", func(context.Context) error {
			files, _ := os.ReadDir(requests)
			if len(files) != 1 {
				return fmt.Errorf("these ask: %v", files)
			}
			n = int(files[0].Name()[0] - '0')
			return os.Remove(filepath.Join(requests, files[0].Name()))
		})
		if tasks, err := tl.RunningTasks(ctx, 1, "web"); len(tasks) != 4 {
			t.Errorf("node%d goes down while these run: %v (%v)", n, tasks, err)
		}
		tl.Check(tl.Kill(ctx, n))
		return n
	}

	go reboot("--all")
	order := ""
	for range 4 {
		n := powerOffNext()
		order += fmt.Sprint(n)
		tl.Check(tl.Start(ctx, n))
	}
	if err := <-ended; err != nil || order != "4231" && order != "4321" {
		t.Fatalf("got the order %s and %v, want the worker first and the client's manager last", order, err)
	}

	go reboot("--timeout", "15s", "node1", "node2")
	powerOffNext()
	if err := <-ended; !strings.Contains(fmt.Sprint(err), "go on with: shoal node reboot node1") {
		t.Errorf("after a node has stayed away: %v", err)
	}
	tl.WantRefusal(1, []string{"not healthy", "Nothing was changed"}, "node", "reboot", "--yes", "node3")

	tl.Check(tl.Start(ctx, 2))
	tl.WaitRunning(1, "web", 4, time.Minute)
}
