package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestRoles promotes and demotes nodes, including the leader, and checks that no task is affected.
func TestRoles(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "6", "--publish", "8080:80", "hello:1")
	tl.WaitRunning(1, "hello", 6, 10*time.Second)
	containers := func() string {
		var all []string
		for n := 1; n <= 3; n++ {
			all = append(all, tl.CLI(n, "container", "ls", "--no-trunc", "--format", "{{.ID}} {{.State}}"))
		}

		return strings.Join(all, "\n")
	}
	before := containers()
	waitRoles := func(via int, want string) {
		t.Helper()
		tl.WaitFor(20*time.Second, "the roles are "+want, func(context.Context) error {
			out, err := tl.TryCLI(via, "node", "ls", "--format", "{{.Hostname}}={{.ManagerStatus}}")
			if err != nil {
				return err
			}
			if got := strings.Join(strings.Fields(out), " "); got != want {
				return fmt.Errorf("they are %s", got)
			}

			return nil
		})
	}
	waitIsManager := func(n int, want string) {
		t.Helper()
		tl.WaitFor(20*time.Second, fmt.Sprintf("node%d manages: %s", n, want), func(context.Context) error {
			out, err := tl.TryCLI(n, "info", "--format", "{{.Swarm.ControlAvailable}}")
			if err == nil && strings.TrimSpace(out) != want {
				err = fmt.Errorf("it says %s", out)
			}

			return err
		})
	}

	tl.WantRefusal(1, []string{"attempting to demote the last manager of the swarm"}, "node", "demote", "node1")
	tl.CLI(1, "node", "promote", "node2", "node3")
	waitIsManager(2, "true")
	waitIsManager(3, "true")
	waitRoles(3, "node1=Leader node2=Reachable node3=Reachable")

	// A demoted leader transfers leadership first.
	tl.CLI(1, "node", "demote", "node1")
	waitIsManager(1, "false")
	tl.WaitFor(20*time.Second, "another manager leads", func(context.Context) error {
		out, err := tl.TryCLI(2, "node", "ls", "--format", "{{.ManagerStatus}}")
		if err == nil && (strings.Count(out, "Leader") != 1 || strings.Count(out, "Reachable") != 1) {
			err = fmt.Errorf("they are %q", out)
		}

		return err
	})
	tl.WantRefusal(1, []string{"This node is not a swarm manager"}, "node", "ls")

	// With one of two managers unreachable, a demotion is refused.
	if err := tl.Cut(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(20*time.Second, "a change without a majority is refused", func(ctx context.Context) error {
		_, err := tl.TryCLI(2, "node", "demote", "node2")
		if err == nil {
			t.Fatal("a manager was demoted without a majority")
		}

		for _, words := range []string{"does not have a leader", "can't remove manager", "did not confirm"} {
			if strings.Contains(err.Error(), words) {
				return nil
			}
		}

		return err
	})
	if err := tl.Heal(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(20*time.Second, "both managers are back", func(context.Context) error {
		out, err := tl.TryCLI(2, "node", "ls", "--format", "{{.Status}}")
		if err == nil && strings.Count(out, "Ready") != 3 {
			err = fmt.Errorf("they are %q", out)
		}

		return err
	})
	tl.CLI(2, "node", "promote", "node1")
	waitIsManager(1, "true")
	tl.WaitRunning(1, "hello", 6, 10*time.Second)
	for _, line := range strings.Split(before, "\n") {
		if id := strings.Fields(line); len(id) > 0 && !strings.Contains(containers(), id[0]) &&
			!strings.Contains(tl.CLI(3, "container", "ls", "-aq", "--no-trunc"), id[0]) {
			t.Errorf("container %s ran all the time and is gone", id[0])
		}
	}

	// Demote two managers at once, through one of them: first through the leader, then through a follower.
	waitManagers := func() (leader int, others []int) {
		tl.WaitFor(20*time.Second, "three managers are there", func(context.Context) error {
			out, err := tl.TryCLI(3, "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
			leader, others = 0, nil
			for n := 1; n <= 3; n++ {
				if strings.Contains(out, fmt.Sprintf("node%d Leader", n)) {
					leader = n
				} else if strings.Contains(out, fmt.Sprintf("node%d Reachable", n)) {
					others = append(others, n)
				}
			}

			if err == nil && (leader == 0 || len(others) != 2) {
				err = fmt.Errorf("they are %q", out)
			}

			return err
		})
		return leader, others
	}
	name := func(n int) string { return fmt.Sprintf("node%d", n) }
	for _, way := range []string{"leader", "follower"} {
		leader, others := waitManagers()
		first, second, last := leader, others[0], others[1]
		if way == "follower" {
			first, second = second, first
		}

		tl.CLI(first, "node", "demote", name(first), name(second))
		waitIsManager(first, "false")
		waitIsManager(second, "false")
		tl.WaitFor(20*time.Second, "one manager is left", func(context.Context) error {
			out, err := tl.TryCLI(last, "node", "ls", "--format", "{{.ManagerStatus}}")
			if got := strings.Fields(out); err == nil && (len(got) != 1 || got[0] != "Leader") {
				err = fmt.Errorf("they are %q", out)
			}

			return err
		})
		tl.WantRefusal(last, []string{"attempting to demote the last manager of the swarm"},
			"node", "demote", name(last))
		tl.WantRefusal(last, []string{"is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"},
			"node", "rm", "--force", name(last))
		tl.CLI(last, "node", "promote", name(first), name(second))
		waitIsManager(first, "true")
		waitIsManager(second, "true")
	}

	// With one of three managers unreachable, demoting a reachable one would lose the quorum.
	leader, others := waitManagers()
	if err := tl.Cut(t.Context(), others[0]); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(20*time.Second, "the manager is missed", func(context.Context) error {
		out, err := tl.TryCLI(leader, "node", "ls", "--format", "{{.ManagerStatus}}")
		if err == nil && !strings.Contains(out, "Unreachable") {
			err = fmt.Errorf("they are %q", out)
		}

		return err
	})
	tl.WantRefusal(leader, []string{"can't remove manager",
		"of the 2 managers that would be left 1 can be reached, and a majority of 2 is needed"},
		"node", "demote", name(others[1]))
	tl.CLI(leader, "node", "demote", name(others[0])) // the unreachable one may be demoted
}
