package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestRebalance adds a third node to a service on two and rebalances under load, first manually, then by policy.
func TestRebalance(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s", "--name", "hello",
		"--replicas", "6", "--publish", "8080:80", "hello:1")
	waitSpread(tl, "hello", "3 node1 3 node2")
	tl.CLI(3, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "worker"), tl.Host(1).Addr+":2377")
	waitSpread(tl, "hello", "3 node1 3 node2")
	if out := tl.CLI(1, "service", "explain", "hello"); !strings.Contains(out, "\nnode3   1      0") {
		t.Errorf("node3 is not where the next task would go:\n%s", out)
	}

	tl.WaitFor(10*time.Second, "node3 has the port", func(context.Context) error {
		_, err := tl.GetHello(lab.ClientNamespace, fmt.Sprintf("http://[%s]:8080", tl.Host(3).Addr6))
		return err
	})
	tl.UnderTraffic("rebalance", func() {
		out := tl.CLI(1, "service", "rebalance", "hello")
		if !strings.HasSuffix(strings.TrimSpace(out), "hello balanced") {
			t.Error(out)
		}
	})
	waitSpread(tl, "hello", "2 node1 2 node2 2 node3")
	placement := func() (ids []string) {
		for _, t := range tl.WaitRunning(1, "hello", 6, 10*time.Second) {
			ids = append(ids, t.ID+" "+t.Node)
		}

		slices.Sort(ids)
		return ids
	}
	before := placement()
	tl.CLI(1, "service", "rebalance", "hello")
	if after := placement(); !slices.Equal(before, after) {
		t.Errorf("tasks of a balanced service were moved: %v, then %v", before, after)
	}

	tl.CLI(1, "service", "update", "--quiet", "--label-add", "shoal.rebalance=auto", "hello")
	tl.UnderTraffic("drain and return", func() {
		tl.CLI(1, "node", "update", "--availability", "drain", "node3")
		waitSpread(tl, "hello", "3 node1 3 node2")
		tl.CLI(1, "node", "update", "--availability", "active", "node3")
		waitSpread(tl, "hello", "2 node1 2 node2 2 node3")
	})
	out := tl.CLI(1, "service", "inspect", "hello", "--format", "{{with .UpdateStatus}}{{.State}}{{end}}")
	if strings.Contains(out, "updating") {
		t.Errorf("the client is told of an update: %s", out)
	}
}

// waitSpread waits until the service's running tasks are distributed as in want, such as "3 node1 3 node2".
func waitSpread(tl *e2e.TestLab, service, want string) {
	tl.T.Helper()
	tl.WaitFor(30*time.Second, service+" is spread "+want, func(context.Context) error {
		out, err := tl.TryCLI(1, "service", "ps", service, "--filter", "desired-state=running",
			"--format", "{{.Node}} {{.CurrentState}}")
		if err != nil {
			return err
		}

		on := map[string]int{}
		for line := range strings.Lines(out) {
			f := strings.Fields(line)
			if len(f) > 1 && f[1] == "Running" {
				on[f[0]]++
			} else {
				return fmt.Errorf("a task is not running: %s", line)
			}
		}

		var parts []string
		for _, n := range []string{"node1", "node2", "node3"} {
			if on[n] > 0 {
				parts = append(parts, fmt.Sprint(on[n], " ", n))
			}
		}

		if got := strings.Join(parts, " "); got != want {
			return fmt.Errorf("it is %s", got)
		}

		return nil
	})
}
