package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// unlock runs `swarm unlock` with key on host n.
func unlock(tl *e2e.TestLab, n int, key string) (string, error) {
	cmd := tl.Command(tl.T.Context(), n, "bin/shoal", "-H", "unix://"+tl.Host(n).Socket, "swarm", "unlock")
	cmd.Stdin = strings.NewReader(key + "\n")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestAutolock locks three managers. A manager that misses a key rotation needs the old key once, then the new one. A
// demoted manager needs no key. Disabling autolock also reaches a manager that was locked at the time.
func TestAutolock(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	state := func(n int) string {
		return strings.TrimSpace(tl.CLI(n, "info", "--format", "{{.Swarm.LocalNodeState}}"))
	}
	restart := func(n int) {
		t.Helper()
		crashDaemon(tl, n)
		if err := tl.Start(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	active := func(n int) {
		t.Helper()
		tl.WaitFor(20*time.Second, fmt.Sprintf("node%d is a manager again", n), func(context.Context) error {
			if _, err := tl.ListNodes(n); err != nil {
				return err
			}

			// Also wait for its agent's session. Without one, it would soon be marked down.
			_, err := tl.TryCLI(1, "--node", tl.Host(n).Name, "info")
			return err
		})
	}

	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s",
		"--name", "hello", "--replicas", "3", "hello:1")
	tasks := tl.WaitRunning(1, "hello", 3, 30*time.Second)
	tl.CLI(2, "swarm", "update", "--autolock=true")
	old := strings.TrimSpace(tl.CLI(3, "swarm", "unlock-key", "-q"))
	tl.WaitFor(10*time.Second, "node3 comes up locked", func(context.Context) error {
		restart(3)
		if s := state(3); s != "locked" {
			return fmt.Errorf("it is %s", s)
		}

		return nil
	})

	tl.WantRefusal(3, []string{`Swarm is encrypted and needs to be unlocked before it can be used. Please use "shoal swarm unlock" to unlock it.`},
		"node", "ls")
	key := strings.TrimSpace(tl.CLI(1, "swarm", "unlock-key", "--rotate", "-q"))
	if out, err := unlock(tl, 3, key); err == nil {
		t.Errorf("the new key unlocked a manager that missed the rotation: %s", out)
	}

	if out, err := unlock(tl, 3, old); err != nil {
		t.Fatalf("the old key: %v: %s", err, out)
	}

	active(3)
	tl.WaitFor(20*time.Second, "node3 has taken up the new key", func(context.Context) error {
		restart(3)
		out, err := unlock(tl, 3, old)
		if err == nil {
			return fmt.Errorf("the old one opens: %s", out)
		}

		return nil
	})
	if out, err := unlock(tl, 3, key); err != nil {
		t.Fatalf("the new key: %v: %s", err, out)
	}

	active(3)

	tl.CLI(1, "node", "demote", tl.Host(2).Name)
	tl.WaitFor(20*time.Second, "node2 is a worker", func(context.Context) error {
		if tl.CLI(2, "info", "--format", "{{.Swarm.ControlAvailable}}") != "false" {
			return fmt.Errorf("it is a manager")
		}

		return nil
	})
	restart(2)
	if s := state(2); s != "active" {
		t.Errorf("the worker is %s", s)
	}

	tl.CLI(1, "node", "promote", tl.Host(2).Name)
	active(2)
	tl.WaitFor(20*time.Second, "the promoted node2 is locked", func(context.Context) error {
		restart(2)
		if s := state(2); s != "locked" {
			active(2)
			return fmt.Errorf("it is %s", s)
		}

		return nil
	})

	// Disable autolock while node2 is locked.
	tl.CLI(1, "swarm", "update", "--autolock=false")
	if out, err := unlock(tl, 2, key); err != nil {
		t.Fatalf("the previous key: %v: %s", err, out)
	}

	active(2)
	tl.WaitFor(20*time.Second, "node2 needs no key", func(context.Context) error {
		restart(2)
		if s := state(2); s != "active" {
			_, err := unlock(tl, 2, key)
			return fmt.Errorf("it is %s (%v)", s, err)
		}

		return nil
	})

	ids := map[string]bool{}
	for _, task := range tasks {
		ids[task.ID] = true
	}

	for _, task := range tl.WaitRunning(1, "hello", 3, 30*time.Second) {
		if !ids[task.ID] {
			t.Errorf("%s was restarted: %s on %s", task.Name, task.ID, task.Node)
		}
	}
}
