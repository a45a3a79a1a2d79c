package network_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestNetworkCheck checks that outside damage to a host's network is reported and repaired, and that a broken
// tunnel and an unresponsive host are reported.
func TestNetworkCheck(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "network", "create", "--driver", "overlay", "shop")
	tl.CLI(1, "service", "create", "--detach", "--name", "web", "--mode", "global",
		"--network", "shop", "--publish", "8080:8080", "hello:1")
	tl.WaitRunning(1, "web", 2, 30*time.Second)
	out := ""
	tl.WaitFor(20*time.Second, "all agree", func(context.Context) (err error) {
		out, err = tl.TryCLI(1, "network", "check")
		return err
	})
	for _, line := range []string{"ingress node1 ok", "ingress node2 ok", "shop node1 ok", "shop node2 ok"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), line) {
			t.Errorf("%q is not in\n%s", line, out)
		}
	}

	if out := tl.CLI(1, "network", "check", "shop"); strings.Contains(out, "ingress") {
		t.Errorf("checking one network also reported another: %s", out)
	}

	tl.WantRefusal(1, []string{"network gone not found"}, "network", "check", "gone")
	checkTunnelFaults(tl)

	// Retry, because the daemon's own repair, every 5 s, may come first.
	tl.WaitFor(30*time.Second, "a ruleset that was flushed is named", func(ctx context.Context) error {
		if out, err := exec.CommandContext(ctx, "ip", "netns", "exec", tl.Host(2).Namespace, "nft", "flush",
			"ruleset").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}

		out, err := tl.TryCLI(1, "network", "check")
		if err == nil {
			return errors.New("nothing was found")
		}
		if !strings.Contains(out, "ruleset") {
			return fmt.Errorf("%w: %s", err, out)
		}

		return nil
	})
	if out, err := tl.TryCLI(1, "network", "check"); err != nil {
		t.Errorf("once it is repaired: %v\n%s", err, out)
	}

	if err := tl.Freeze(2); err != nil {
		t.Fatal(err)
	}

	out, err := tl.TryCLI(1, "network", "check")
	if err := tl.Thaw(2); err != nil {
		t.Fatal(err)
	}

	joined := strings.Join(strings.Fields(out), " ")
	if !strings.Contains(joined, "node2 does not answer:") && !strings.Contains(joined, "node2 is down") {
		t.Errorf("check with a frozen daemon: %v %s", err, out)
	}

	tl.WaitNodeStatus(1, 2, "Ready", 30*time.Second)
	tl.WaitFor(20*time.Second, "all agree again", func(context.Context) error {
		out, err := tl.TryCLI(1, "network", "check")
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}

		return err
	})
}
