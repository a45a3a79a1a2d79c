package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// nodeDownTimeout is how long the swarm may take, by default, to mark a dead node as down.
const nodeDownTimeout = 6 * time.Second

// slack allows for polling on a busy machine.
const slack = 2 * time.Second

// TestWorkerLoss checks that a worker's tasks are replaced when it loses power or its link, and that it rejoins.
func TestWorkerLoss(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "6", "--publish", "8080:80", "hello:1")
	tl.WaitRunning(1, "hello", 6, 10*time.Second)

	losses := []struct {
		name          string
		lose, restore func(context.Context, int) error
	}{
		{"power", tl.Kill, tl.Start},
		{"link", tl.Cut, tl.Heal},
	}
	for _, l := range losses {
		t.Run(l.name, func(t *testing.T) {
			tl := tl.ForSubtest(t)
			ctx := t.Context()
			before := tl.WaitRunning(1, "hello", 6, 10*time.Second)
			if err := l.lose(ctx, 3); err != nil {
				t.Fatal(err)
			}

			tl.WaitNodeStatus(1, 3, "Down", nodeDownTimeout+slack)
			tl.WaitRunning(1, "hello", 6, 20*time.Second, 3)
			tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.2:8080", 6, 20*time.Second)
			if err := l.restore(ctx, 3); err != nil {
				t.Fatal(err)
			}

			tl.WaitNodeStatus(1, 3, "Ready", 20*time.Second)
			// No task moves back, and the node's old tasks are stopped.
			tl.WaitFor(20*time.Second, "no task is left on the host that came back", func(context.Context) error {
				out, err := tl.TryCLI(3, "container", "ls", "-q")
				if err != nil {
					return err
				}
				if out != "" {
					return fmt.Errorf("containers %q", out)
				}

				return nil
			})
			kept := map[string]bool{}
			for _, t := range tl.WaitRunning(1, "hello", 6, 10*time.Second, 3) {
				kept[t.ID] = true
			}

			for _, b := range before {
				if b.Node != "node3" && !kept[b.ID] {
					t.Errorf("task %s ran on %s all the time and was replaced", b.Name, b.Node)
				}
			}

			tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.3:8080", 6, 20*time.Second)
			// Put tasks on node3 again for the next subtest.
			tl.CLI(1, "service", "scale", "hello=0")
			tl.CLI(1, "service", "scale", "hello=6")
		})
	}
}

// TestManagerLoss kills and restarts the leader of three managers, then a majority, then all of them.
func TestManagerLoss(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	ctx := t.Context()
	// Any manager accepts reads and writes.
	for n := 1; n <= 3; n++ {
		tl.CLI(n, "service", "create", "-d", "--replicas", "0", "--name", fmt.Sprintf("at%d", n), "hello:1")
		for m := 1; m <= 3; m++ {
			out := tl.CLI(m, "service", "ls", "--format", "{{.Name}}")
			if !strings.Contains(out, fmt.Sprintf("at%d", n)) {
				t.Errorf("node%d does not show at once what node%d has written:\n%s", m, n, out)
			}
		}
	}

	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "3", "--publish", "8080:80", "hello:1")

	t.Run("leader", func(t *testing.T) {
		tl := tl.ForSubtest(t)
		lost := tl.WaitLeader(1, 10*time.Second)
		other := lost%3 + 1
		begin := time.Now()
		if err := tl.Kill(ctx, lost); err != nil {
			t.Fatal(err)
		}

		tl.WaitFor(20*time.Second, "a change is accepted", func(context.Context) error {
			_, err := tl.TryCLI(other, "service", "create", "-d", "--replicas", "0", "--name", "after", "hello:1")
			if err != nil && strings.Contains(err.Error(), "conflicts") {
				return nil // an earlier attempt succeeded after all
			}

			return err
		})
		t.Logf("a change was accepted %s after the leader's death", time.Since(begin).Round(10*time.Millisecond))
		tl.WaitNodeStatus(other, lost, "Down", 20*time.Second)
		tl.WaitRunning(other, "hello", 3, 30*time.Second, lost)
		if err := tl.Start(ctx, lost); err != nil {
			t.Fatal(err)
		}

		tl.WaitNodeStatus(other, lost, "Ready", 30*time.Second)
		tl.WaitFor(20*time.Second, "it knows what happened without it", func(context.Context) error {
			out, err := tl.TryCLI(lost, "service", "ls", "--format", "{{.Name}}")
			if err != nil {
				return err
			}
			if !strings.Contains(out, "after") {
				return fmt.Errorf("services %q", out)
			}

			return nil
		})
		tl.WaitRunning(lost, "hello", 3, 10*time.Second)
	})

	t.Run("majority", func(t *testing.T) {
		tl := tl.ForSubtest(t)
		for _, n := range []int{2, 3} {
			if err := tl.Kill(ctx, n); err != nil {
				t.Fatal(err)
			}
		}

		tl.WaitFor(40*time.Second, "changes are refused", func(context.Context) error {
			_, err := tl.TryCLI(1, "service", "scale", "-d", "hello=4")
			var failed *lab.ClientError
			switch {
			case err == nil:
				return errors.New("it was accepted")
			case errors.As(err, &failed) && strings.Contains(failed.Output, "does not have a leader") &&
				strings.Contains(failed.Output, "(1 of 3 managers can be reached from here; 2 are needed)"):
				return nil
			}

			return err
		})
		// The survivor still serves reads, with a warning that they may be stale.
		out, err := tl.Command(ctx, 1, "bin/shoal", "-H", "unix://"+tl.Host(1).Socket, "service", "ls",
			"--format", "{{.Name}}").CombinedOutput()
		if err != nil || !strings.Contains(string(out), "hello") ||
			strings.Count(string(out), "WARNING: the swarm has no leader") != 1 {
			t.Errorf("service ls without a majority: %v\n%s", err, out)
		}

		// Other clients would not show that warning, so they get Docker's error, but only about the swarm's objects.
		for path, want := range map[string]string{
			"/v1.47/services": "does not have a leader", "/nodes": "does not have a leader", "/networks": `"bridge"`,
		} {
			curl := tl.Command(ctx, 1, "curl", "-s", "--unix-socket", tl.Host(1).Socket, "http://localhost"+path)
			out, err := curl.Output()
			if err != nil || !strings.Contains(string(out), want) {
				t.Errorf("GET %s without a majority: got %s, %v, want %s", path, out, err, want)
			}
		}

		for _, n := range []int{2, 3} {
			if err := tl.Start(ctx, n); err != nil {
				t.Fatal(err)
			}
		}

		tl.WaitLeader(1, 30*time.Second)
		tl.WaitRunning(1, "hello", 3, 40*time.Second)
		out, err = tl.Command(ctx, 1, "bin/shoal", "-H", "unix://"+tl.Host(1).Socket,
			"service", "ls", "-q").CombinedOutput()
		if err != nil || strings.Contains(string(out), "WARNING") {
			t.Errorf("service ls with a majority: %v\n%s", err, out)
		}
	})

	t.Run("all", func(t *testing.T) {
		tl := tl.ForSubtest(t)
		before := tl.CLI(1, "service", "ls", "-q")
		for n := 1; n <= 3; n++ {
			if err := tl.Kill(ctx, n); err != nil {
				t.Fatal(err)
			}
		}

		for n := 1; n <= 3; n++ {
			if err := tl.Start(ctx, n); err != nil {
				t.Fatal(err)
			}
		}

		tl.WaitLeader(2, 30*time.Second)
		if d := cmp.Diff(before, tl.CLI(2, "service", "ls", "-q")); d != "" {
			t.Errorf("the services are not what they were:\n%s", d)
		}

		tl.WaitRunning(2, "hello", 3, 40*time.Second)
		tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 3, 20*time.Second)
	})
}

// TestDaemonDeath checks that tasks survive a daemon crash without being duplicated or moved.
func TestDaemonDeath(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "4", "--publish", "8080:80", "hello:1")
	before := tl.WaitRunning(1, "hello", 4, 10*time.Second)
	seen := tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 4, 20*time.Second)
	for _, n := range []int{2, 1} {
		if err := syscall.Kill(e2e.DaemonPID(t, tl.Lab, n), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}

		// The same tasks keep serving while the daemon is down.
		for range 20 {
			a, err := tl.GetHello(lab.ClientNamespace, fmt.Sprintf("http://198.18.0.%d:8080", n))
			if err != nil || seen[a["hostname"]] == nil {
				t.Fatalf("without its daemon node%d does not answer as before: %v, %v", n, a["hostname"], err)
			}
		}

		tl.WaitFor(10*time.Second, "the daemon is gone", func(context.Context) error {
			if _, err := tl.DaemonPID(n); err == nil {
				return errors.New("it is there")
			}

			return nil
		})
		if err := tl.Start(t.Context(), n); err != nil {
			t.Fatal(err)
		}

		tl.WaitNodeStatus(1, n, "Ready", 20*time.Second)
		after := tl.WaitRunning(1, "hello", 4, 20*time.Second)
		same := map[string]bool{}
		for _, a := range after {
			same[a.ID] = true
		}

		for _, b := range before {
			if !same[b.ID] {
				t.Errorf("task %s on %s was replaced for the death of the daemon on node%d", b.Name, b.Node, n)
			}
		}
	}
}
