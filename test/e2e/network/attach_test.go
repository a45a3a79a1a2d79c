package network_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestPlainContainersOnOverlayNetworks attaches standalone containers to an overlay network, on a manager and on
// workers. Names resolve in both directions, the swarm assigns the addresses, and attachments survive the loss of the
// daemon, the only manager and the host.
func TestPlainContainersOnOverlayNetworks(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	tl.CLI(1, "network", "create", "--driver", "overlay", "--attachable",
		"--subnet", "fd00:30::/64", "--subnet", "10.30.0.0/24", "--ip-range", "10.30.0.128/25", "team")
	tl.CLI(1, "network", "create", "--driver", "overlay", "closed")
	tl.CLI(1, "service", "create", "--detach", "--name", "web", "--replicas", "2", "--network", "team", "hello:1")
	tl.WaitRunning(1, "web", 2, 30*time.Second)

	run := func(n int, name string, args ...string) {
		t.Helper()
		tl.CLI(n, append(append([]string{"run", "-d", "--name", name, "--network", "team"}, args...),
			"busybox:latest", "sleep", "1000")...)
	}
	reaches := func(n int, from, to string) {
		t.Helper()
		tl.WaitFor(20*time.Second, fmt.Sprintf("%s on node%d reaches %s", from, n, to), func(context.Context) error {
			_, err := tl.TryCLI(n, "exec", from, "ping", "-c", "1", "-W", "1", to)
			return err
		})
	}
	address := func(n int, name string) string {
		t.Helper()
		return strings.TrimSpace(tl.CLI(n, "inspect", name,
			"--format", "{{.NetworkSettings.Networks.team.IPAddress}}"))
	}

	run(1, "one")
	run(2, "two", "--network-alias", "zwei")
	run(3, "three", "--ip", "10.30.0.77", "--ip6", "fd00:30::77", "--restart", "always")
	got := address(3, "three")
	six := tl.CLI(3, "inspect", "three", "--format", "{{.NetworkSettings.Networks.team.GlobalIPv6Address}}")
	if got != "10.30.0.77" || strings.TrimSpace(six) != "fd00:30::77" {
		t.Errorf("three has %s and %s", got, six)
	}

	reaches(1, "one", "fd00:30::77")
	reaches(1, "one", "two")
	reaches(1, "one", "zwei")
	reaches(2, "two", "three")
	reaches(3, "three", "one")
	reaches(3, "three", "tasks.web")
	tl.CLI(2, "exec", "two", "wget", "-q", "-O", "/dev/null", "http://web/")
	tl.CLI(2, "exec", "two", "ping", "-c", "1", "-W", "2", "198.18.0.1") // outbound traffic

	tl.WantRefusal(2, []string{"Could not attach to network closed: rpc error: code = PermissionDenied desc = network closed not manually attachable"},
		"run", "--rm", "--network", "closed", "busybox:latest", "true")
	tl.WantRefusal(3, []string{"network nowhere not found"}, "run", "--rm",
		"--network", "nowhere", "busybox:latest", "true")
	tl.WantRefusal(2, []string{"Could not attach to network team: Address already in use"},
		"run", "--rm", "--network", "team", "--ip", "10.30.0.77", "busybox:latest", "true")
	tl.WantRefusal(2, []string{"Could not attach to network team: Address already in use"},
		"run", "--rm", "--network", "team", "--ip6", "fd00:30::77", "busybox:latest", "true")
	tl.WantRefusal(2, []string{"no configured subnet contains IP address fd00:31::1"},
		"run", "--rm", "--network", "team", "--ip6", "fd00:31::1", "busybox:latest", "true")
	tl.WantRefusal(1, []string{"is in use by"}, "network", "rm", "team")
	if out := tl.CLI(1, "node", "ps", "self", "--format", "{{.Name}}"); strings.Contains(out, "one") {
		t.Errorf("node ps lists attachments: %s", out)
	}

	// Connect and disconnect a container that started on the default bridge.
	tl.CLI(2, "run", "-d", "--name", "guest", "busybox:latest", "sleep", "1000")
	tl.CLI(2, "network", "connect", "--alias", "visitor", "team", "guest")
	reaches(1, "one", "visitor")
	reaches(2, "guest", "three")
	tl.CLI(2, "network", "disconnect", "team", "guest")
	tl.WaitFor(10*time.Second, "the guest's name goes", func(context.Context) error {
		if out, err := tl.TryCLI(1, "exec", "one", "nslookup", "visitor", "127.0.0.11"); err == nil {
			return fmt.Errorf("%s", out)
		}

		return nil
	})

	was := address(2, "two")
	if err := tl.KillDaemon(t.Context(), 2); err != nil {
		t.Fatal(err)
	}

	if err := tl.Start(t.Context(), 2); err != nil {
		t.Fatal(err)
	}

	reaches(3, "three", "two")
	reaches(2, "two", "three")
	if now := address(2, "two"); now != was {
		t.Errorf("after the daemon's restart two has %s instead of %s", now, was)
	}

	// Without a manager, attachments keep working, even across a container restart.
	if err := tl.Kill(t.Context(), 1); err != nil {
		t.Fatal(err)
	}

	reaches(2, "two", "three")
	tl.CLI(2, "restart", "-t", "0", "two")
	reaches(2, "two", "three")
	if now := address(2, "two"); now != was {
		t.Errorf("restarted without a manager, two has %s instead of %s", now, was)
	}

	if err := tl.Start(t.Context(), 1); err != nil {
		t.Fatal(err)
	}

	// A rebooted host restarts its container once it reaches the swarm.
	if err := tl.Kill(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	if err := tl.Start(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(60*time.Second, "three runs again", func(context.Context) error {
		out, err := tl.TryCLI(3, "ps", "-q", "--filter", "name=three")
		if err == nil && strings.TrimSpace(out) == "" {
			err = fmt.Errorf("it does not run")
		}

		return err
	})
	reaches(2, "two", "three")

	tl.CLI(1, "service", "rm", "web")
	tl.CLI(2, "rm", "-f", "two", "guest")
	tl.CLI(3, "rm", "-f", "three")
	_, _ = tl.TryCLI(1, "rm", "-f", "one") // it had no restart policy
	tl.CLI(1, "network", "rm", "team")
}
