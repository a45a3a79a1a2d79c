package lab_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// checkNetworks waits until `network check` finds no differences between records, agents and kernels. It runs at the
// end of every lab test. Unresponsive nodes are ignored.
func (tl *testLab) checkNetworks() {
	tl.t.Helper()
	hosts, err := tl.Hosts()
	if err != nil {
		tl.t.Error(err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second) // t.Context is already canceled during cleanup
	defer cancel()
	for _, h := range hosts {
		if _, err := tl.DaemonPID(h.N); err != nil {
			continue
		}

		err := lab.Wait(ctx, "all nodes agree on the networks", func(ctx context.Context) error {
			out, _ := tl.Shoal(ctx, h.N, "network", "check", "--format", "json")
			var found struct {
				Networks []struct {
					Name, Hostname string
					Differences    []string
				}
			}
			if json.Unmarshal([]byte(out), &found) != nil {
				return lab.GiveUp(errCannotCheck)
			}

			for _, n := range found.Networks {
				if len(n.Differences) > 0 {
					return fmt.Errorf("%s on %s: %s", n.Name, n.Hostname, strings.Join(n.Differences, "; "))
				}
			}

			return nil
		})
		if errors.Is(err, errCannotCheck) {
			continue
		}
		if err != nil {
			tl.t.Error(err)
		}

		return
	}
}

// errCannotCheck means that a host is not a manager or has no quorum.
var errCannotCheck = errors.New("it cannot say")

// TestNetworkCheck checks that outside damage to a host's network is reported and repaired, and that a broken
// tunnel and an unresponsive host are reported.
func TestNetworkCheck(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 1)
	tl.shoal(1, "network", "create", "--driver", "overlay", "shop")
	tl.shoal(1, "service", "create", "--detach", "--name", "web", "--mode", "global",
		"--network", "shop", "--publish", "8080:8080", "hello:1")
	tl.waitRunning(1, "web", 2, 30*time.Second)
	out := ""
	tl.waitFor(20*time.Second, "all agree", func(context.Context) (err error) {
		out, err = tl.tryShoal(1, "network", "check")
		return err
	})
	for _, line := range []string{"ingress node1 ok", "ingress node2 ok", "shop node1 ok", "shop node2 ok"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), line) {
			t.Errorf("%q is not in\n%s", line, out)
		}
	}

	if out := tl.shoal(1, "network", "check", "shop"); strings.Contains(out, "ingress") {
		t.Errorf("checking one network also reported another: %s", out)
	}

	tl.wantRefusal(1, []string{"network gone not found"}, "network", "check", "gone")
	tl.checkTunnelFaults()

	// Retry, because the daemon's own repair, every 5 s, may come first.
	tl.waitFor(30*time.Second, "a ruleset that was flushed is named", func(ctx context.Context) error {
		if out, err := exec.CommandContext(ctx, "ip", "netns", "exec", tl.Host(2).Namespace, "nft", "flush", "ruleset").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}

		out, err := tl.tryShoal(1, "network", "check")
		if err == nil {
			return errors.New("nothing was found")
		}
		if !strings.Contains(out, "ruleset") {
			return fmt.Errorf("%w: %s", err, out)
		}

		return nil
	})
	if out, err := tl.tryShoal(1, "network", "check"); err != nil {
		t.Errorf("once it is repaired: %v\n%s", err, out)
	}

	if err := tl.Freeze(2); err != nil {
		t.Fatal(err)
	}

	out, err := tl.tryShoal(1, "network", "check")
	if err := tl.Thaw(2); err != nil {
		t.Fatal(err)
	}

	joined := strings.Join(strings.Fields(out), " ")
	if !strings.Contains(joined, "node2 does not answer:") && !strings.Contains(joined, "node2 is down") {
		t.Errorf("check with a frozen daemon: %v %s", err, out)
	}

	tl.waitNodeStatus(1, 2, "Ready", 30*time.Second)
	tl.waitFor(20*time.Second, "all agree again", func(context.Context) error {
		out, err := tl.tryShoal(1, "network", "check")
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}

		return err
	})
}
