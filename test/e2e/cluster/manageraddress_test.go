package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// replaceAddr changes the address of eth0 on host n.
func replaceAddr(tl *e2e.TestLab, n int, addr string) {
	tl.T.Helper()
	for _, args := range [][]string{{"addr", "del", tl.Host(n).Addr + "/24", "dev", "eth0"},
		{"addr", "add", addr + "/24", "dev", "eth0"}} {
		if out, err := tl.Command(tl.T.Context(), n, append([]string{"ip"}, args...)...).CombinedOutput(); err != nil {
			tl.T.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}
}

// crashDaemon kills the daemon of host n and waits until it is gone.
func crashDaemon(tl *e2e.TestLab, n int) {
	tl.T.Helper()
	pid, err := tl.DaemonPID(n)
	if err != nil {
		tl.T.Fatal(err)
	}

	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		tl.T.Fatal(err)
	}

	tl.WaitFor(10*time.Second, "the daemon is gone", func(context.Context) error {
		if _, err := tl.DaemonPID(n); err == nil {
			return errors.New("it is there")
		}

		return nil
	})
}

// TestAManagerMoves changes the address of a running manager, of a stopped one, and of the leader, which briefly has
// both. Each must become reachable again without leaving the swarm.
func TestAManagerMoves(t *testing.T) {
	tl := e2e.NewLab(t, 4)
	tl.CreateSwarm(4, 3)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "4", "--publish", "8080:80", "hello:1")
	tl.WaitRunning(1, "hello", 4, 30*time.Second)
	containers := func() string {
		var all []string
		for n := 1; n <= 4; n++ {
			all = append(all, tl.CLI(n, "container", "ls", "--no-trunc", "--format", "{{.ID}} {{.State}}"))
		}

		return strings.Join(all, "\n")
	}
	waitReachableAt := func(n int, addr string) {
		t.Helper()
		for at := 1; at <= 3; at++ {
			tl.WaitFor(30*time.Second, fmt.Sprintf("node%d sees node%d at %s", at, n, addr),
				func(context.Context) error {
					out, err := tl.TryCLI(at, "node", "inspect", tl.Host(n).Name,
						"--format", "{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}} {{.Status.Addr}} {{.Status.State}}")
					want := addr + ":2377 reachable " + addr + " ready"
					if err == nil && strings.TrimSpace(out) != want {
						err = fmt.Errorf("it is %s", out)
					}

					return err
				})
		}

		if got := strings.TrimSpace(tl.CLI(n, "info", "--format", "{{.Swarm.NodeAddr}}")); got != addr {
			t.Errorf("node%d says that it is at %s", n, got)
		}

		for _, host := range []string{addr, tl.Host(4).Addr} {
			tl.WaitAllRespond(lab.ClientNamespace, "http://"+host+":8080/", 4, 30*time.Second)
		}
	}

	tl.WantRefusal(2, []string{"is not found at 198.18.0.99:2377, so its address is not changed"},
		"swarm", "update", "--advertise-addr", "198.18.0.99")
	tl.WantRefusal(4, []string{"This node is not a swarm manager"}, "swarm", "update",
		"--advertise-addr", "198.18.0.99")

	// The address changes while the daemon is running.
	replaceAddr(tl, 2, "198.18.0.72")
	if out := tl.CLI(2, "swarm", "update", "--advertise-addr", "198.18.0.72"); !strings.Contains(out, "new address") {
		t.Errorf("it says %s", out)
	}

	waitReachableAt(2, "198.18.0.72")

	// The address changes while the daemon is down. An interface name works too.
	crashDaemon(tl, 3)
	replaceAddr(tl, 3, "198.18.0.73")
	if err := tl.Start(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.CLI(3, "swarm", "update", "--advertise-addr", "eth0")
	waitReachableAt(3, "198.18.0.73")

	// Moving the leader while it has both addresses restarts no task.
	tl.WaitRunning(1, "hello", 4, 30*time.Second)
	before := containers()
	leader := tl.WaitLeader(1, 10*time.Second)
	to := map[int]string{1: "198.18.0.81", 2: "198.18.0.82", 3: "198.18.0.83"}[leader]
	for _, args := range [][]string{{"addr", "add", to + "/24", "dev", "eth0"}} {
		out, err := tl.Command(t.Context(), leader, append([]string{"ip"}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}

	tl.CLI(leader, "swarm", "update", "--advertise-addr", to)
	waitReachableAt(leader, to)

	if now := containers(); now != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, now)
	}

	tl.CLI(2, "service", "scale", "hello=5")
	tl.WaitRunning(3, "hello", 5, 30*time.Second)
}
