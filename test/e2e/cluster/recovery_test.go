package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestForceNewCluster loses two of three managers and recovers with --force-new-cluster. All objects must survive, no
// task on the remaining nodes may restart, a new manager must be able to join, and the lost managers must return as
// workers.
func TestForceNewCluster(t *testing.T) {
	tl := e2e.NewLab(t, 5)
	tl.CreateSwarm(4, 3) // node5 joins later
	ctx := t.Context()
	tl.CLI(1, "config", "create", "greeting", "/etc/hostname")
	tl.CLI(1, "network", "create", "-d", "overlay", "inner")
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello", "--replicas", "8",
		"--publish", "8080:80", "--network", "inner", "hello:1")
	tl.WaitRunning(1, "hello", 8, 30*time.Second)
	objects := func(at int) string {
		return tl.CLI(at, "service", "ls", "--format", "{{.ID}} {{.Name}} {{.Mode}}") +
			tl.CLI(at, "config", "ls", "-q") +
			tl.CLI(at, "network", "ls", "-q", "--no-trunc", "--filter", "scope=swarm") +
			tl.CLI(at, "swarm", "join-token", "-q", "worker") + tl.CLI(at, "swarm", "join-token", "-q", "manager")
	}
	containers := func(n int) string {
		return tl.CLI(n, "container", "ls", "--no-trunc", "--format", "{{.ID}}")
	}
	had := objects(1)
	onManager, onWorker, onLost := containers(1), containers(4), containers(3)

	tl.WantRefusal(1, []string{"--force-new-cluster is for one that has lost it"},
		"swarm", "init", "--force-new-cluster")
	tl.WantRefusal(4, []string{"This node is not a swarm manager"}, "swarm", "init", "--force-new-cluster")
	for _, n := range []int{2, 3} {
		if err := tl.Kill(ctx, n); err != nil {
			t.Fatal(err)
		}
	}

	tl.WaitFor(40*time.Second, "changes are refused", func(context.Context) error {
		_, err := tl.TryCLI(1, "service", "scale", "-d", "hello=9")
		if err == nil {
			return errors.New("it was accepted")
		}
		if !strings.Contains(err.Error(), "does not have a leader") {
			return err
		}

		return nil
	})
	tl.WaitFor(40*time.Second, "without a leader no request goes to the lost nodes", func(context.Context) error {
		for range 20 { // half of the tasks are lost
			if _, err := tl.GetHello(lab.ClientNamespace, "http://"+tl.Host(4).Addr+":8080"); err != nil {
				return err
			}
		}

		return nil
	})

	begin := time.Now()
	tl.CLI(1, "swarm", "init", "--force-new-cluster")
	tl.CLI(1, "service", "update", "-d", "--label-add", "recovered=yes", "hello")
	t.Logf("a change was accepted %s after the command", time.Since(begin).Round(10*time.Millisecond))
	if now := objects(1); now != had {
		t.Errorf("the objects were\n%s\nand are\n%s", had, now)
	}

	if now := tl.WaitLeader(1, 10*time.Second); now != 1 {
		t.Errorf("node%d leads", now)
	}

	// The worker reconnects, and the tasks of the lost managers are rescheduled.
	tl.WaitNodeStatus(1, 4, "Ready", 20*time.Second)
	tl.WaitNodeStatus(1, 2, "Down", 30*time.Second)
	tl.WaitNodeStatus(1, 3, "Down", 30*time.Second)
	tl.WaitRunning(1, "hello", 8, 40*time.Second, 2, 3)
	for n, before := range map[int]string{1: onManager, 4: onWorker} {
		now := containers(n)
		for _, id := range strings.Fields(before) {
			if !strings.Contains(now, id) {
				t.Errorf("node%d: container %s ran all the time and is gone", n, id)
			}
		}
	}

	tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 8, 30*time.Second)

	// A new manager joins and receives the survivor's state.
	tl.CLI(5, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "manager"),
		tl.Host(1).Addr+":2377")
	tl.WaitFor(20*time.Second, "there are two managers", func(context.Context) error {
		out, err := tl.TryCLI(5, "node", "ls", "--format", "{{.Hostname}}={{.ManagerStatus}}")
		if err == nil && (!strings.Contains(out, "node1=Leader") || !strings.Contains(out, "node5=Reachable")) {
			err = fmt.Errorf("they are %q", out)
		}

		return err
	})
	if now := objects(5); now != had {
		t.Errorf("at the new manager the objects are\n%s\nand were\n%s", now, had)
	}

	// The lost managers return together. Although they are a quorum of the old swarm, they must become workers.
	for _, n := range []int{2, 3} {
		if err := tl.Start(ctx, n); err != nil {
			t.Fatal(err)
		}
	}

	for _, n := range []int{2, 3} {
		tl.WaitNodeStatus(1, n, "Ready", 60*time.Second)
		tl.WaitFor(40*time.Second, fmt.Sprintf("node%d is a worker", n), func(context.Context) error {
			out, err := tl.TryCLI(n, "info", "--format", "{{.Swarm.ControlAvailable}}")
			if err == nil && strings.TrimSpace(out) != "false" {
				err = fmt.Errorf("it says %s", out)
			}

			return err
		})
	}

	if now := objects(1); now != had {
		t.Errorf("after the return of a lost manager the objects are\n%s\nand were\n%s", now, had)
	}

	tl.WaitFor(20*time.Second, "what node3 ran and others run now has ended there", func(context.Context) error {
		now := containers(3)
		for _, id := range strings.Fields(onLost) {
			if strings.Contains(now, id) {
				return fmt.Errorf("it still runs container %s", id)
			}
		}

		return nil
	})
	tl.WaitRunning(1, "hello", 8, 20*time.Second)
}
