package lab_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// replaceAddr changes the address of eth0 on host n.
func (w *testLab) replaceAddr(n int, addr string) {
	w.t.Helper()
	for _, args := range [][]string{{"addr", "del", w.Host(n).Addr + "/24", "dev", "eth0"}, {"addr", "add", addr + "/24", "dev", "eth0"}} {
		if out, err := w.Command(w.t.Context(), n, append([]string{"ip"}, args...)...).CombinedOutput(); err != nil {
			w.t.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}
}

// crashDaemon kills the daemon of host n and waits until it is gone.
func (w *testLab) crashDaemon(n int) {
	w.t.Helper()
	pid, err := w.DaemonPID(n)
	if err != nil {
		w.t.Fatal(err)
	}

	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		w.t.Fatal(err)
	}

	w.waitFor(10*time.Second, "the daemon is gone", func(context.Context) error {
		if _, err := w.DaemonPID(n); err == nil {
			return errors.New("it is there")
		}

		return nil
	})
}

// TestAManagerMoves changes the address of a running manager, of a stopped one, and of the leader, which briefly has
// both. Each must become reachable again without leaving the swarm.
func TestAManagerMoves(t *testing.T) {
	w := newTestLab(t, 4)
	w.createSwarm(4, 3)
	w.shoal(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello", "--replicas", "4", "--publish", "8080:80", "hello:1")
	w.waitRunning(1, "hello", 4, 30*time.Second)
	containers := func() string {
		var all []string
		for n := 1; n <= 4; n++ {
			all = append(all, w.shoal(n, "container", "ls", "--no-trunc", "--format", "{{.ID}} {{.State}}"))
		}

		return strings.Join(all, "\n")
	}
	waitReachableAt := func(n int, addr string) {
		t.Helper()
		for at := 1; at <= 3; at++ {
			w.waitFor(30*time.Second, fmt.Sprintf("node%d sees node%d at %s", at, n, addr), func(context.Context) error {
				out, err := w.tryShoal(at, "node", "inspect", w.Host(n).Name,
					"--format", "{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}} {{.Status.Addr}} {{.Status.State}}")
				if want := addr + ":2377 reachable " + addr + " ready"; err == nil && strings.TrimSpace(out) != want {
					err = fmt.Errorf("it is %s", out)
				}

				return err
			})
		}

		if got := strings.TrimSpace(w.shoal(n, "info", "--format", "{{.Swarm.NodeAddr}}")); got != addr {
			t.Errorf("node%d says that it is at %s", n, got)
		}

		for _, host := range []string{addr, w.Host(4).Addr} {
			w.waitAllRespond(lab.ClientNamespace, "http://"+host+":8080/", 4, 30*time.Second)
		}
	}

	w.wantRefusal(2, []string{"is not found at 198.18.0.99:2377, so its address is not changed"}, "swarm", "update", "--advertise-addr", "198.18.0.99")
	w.wantRefusal(4, []string{"This node is not a swarm manager"}, "swarm", "update", "--advertise-addr", "198.18.0.99")

	// The address changes while the daemon is running.
	w.replaceAddr(2, "198.18.0.72")
	if out := w.shoal(2, "swarm", "update", "--advertise-addr", "198.18.0.72"); !strings.Contains(out, "new address") {
		t.Errorf("it says %s", out)
	}

	waitReachableAt(2, "198.18.0.72")

	// The address changes while the daemon is down. An interface name works too.
	w.crashDaemon(3)
	w.replaceAddr(3, "198.18.0.73")
	if err := w.Start(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	w.shoal(3, "swarm", "update", "--advertise-addr", "eth0")
	waitReachableAt(3, "198.18.0.73")

	// Moving the leader while it has both addresses restarts no task.
	w.waitRunning(1, "hello", 4, 30*time.Second)
	before := containers()
	leader := w.waitLeader(1, 10*time.Second)
	to := map[int]string{1: "198.18.0.81", 2: "198.18.0.82", 3: "198.18.0.83"}[leader]
	for _, args := range [][]string{{"addr", "add", to + "/24", "dev", "eth0"}} {
		if out, err := w.Command(t.Context(), leader, append([]string{"ip"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}

	w.shoal(leader, "swarm", "update", "--advertise-addr", to)
	waitReachableAt(leader, to)

	if now := containers(); now != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, now)
	}

	w.shoal(2, "service", "scale", "hello=5")
	w.waitRunning(3, "hello", 5, 30*time.Second)
}
