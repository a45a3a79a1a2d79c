package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/seed"
	"shoal.dev/shoal/test/testsize"
)

// TaskIDs returns the IDs of the service's tasks that should run.
func (tl *TestLab) TaskIDs(service string) []string {
	return strings.Fields(tl.CLI(1, "service", "ps", "--quiet", "--filter", "desired-state=running", service))
}

// HealTimeout is how long the swarm may take to accept writes after a fault is undone.
const HealTimeout = 30 * time.Second

// ReadChaosSettings returns the length of a random run and its seeded source, or 0 and a fixed source.
func ReadChaosSettings(t *testing.T) (time.Duration, *rand.Rand) {
	if !testsize.IsFull() {
		return 0, rand.New(rand.NewPCG(1, 1))
	}

	d, first := testsize.Duration(t), seed.First(t)
	fmt.Printf("chaos: %s with SHOAL_SEED=%d\n", d, first)
	return d, rand.New(rand.NewPCG(first, first))
}

// SpareDescriptors allows for pooled connections. A leak of one for each task exceeds it in a few rounds.
const SpareDescriptors = 8

// CountDescriptors leaves out the metrics history, which keeps a bounded number of files open for a minute or two.
func CountDescriptors(pid int) (n int) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // readStatus notices if the process is gone
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && !strings.Contains(target, "/data/history/") {
			n++
		}
	}
	return n
}

// InNamespace runs a command in a named network namespace of the lab.
func (tl *TestLab) InNamespace(namespace string, command ...string) {
	tl.T.Helper()
	cmd := exec.CommandContext(tl.T.Context(), "ip", append([]string{"netns", "exec", namespace}, command...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		tl.T.Fatalf("%s: %v: %s", command, err, out)
	}
}

// WaitOutput waits until a command on host n prints a text.
func (tl *TestLab) WaitOutput(n int, want string, args ...string) {
	tl.T.Helper()
	tl.WaitFor(90*time.Second, fmt.Sprintf("%v prints %q", args, want), func(context.Context) error {
		out, err := tl.TryCLI(n, args...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("got:\n%s", out)
		}
		return err
	})
}

// DaemonPID returns the process ID of host n's daemon.
func DaemonPID(t *testing.T, l *lab.Lab, n int) int {
	t.Helper()
	pid, err := l.DaemonPID(n)
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// WaitMention waits until a command's output has a text, whatever its exit code.
func (tl *TestLab) WaitMention(n int, text string, args ...string) {
	tl.T.Helper()
	tl.WaitFor(time.Minute, fmt.Sprintf("%s says %q", args, text), func(context.Context) error {
		if out, err := tl.TryCLI(n, args...); !strings.Contains(fmt.Sprint(out, err), text) {
			return fmt.Errorf("it says %s (%v)", out, err)
		}
		return nil
	})
}

// CheckNetworks waits until `network check` finds no differences between records, agents and kernels. It runs at the
// end of every lab test. Unresponsive nodes are ignored.
func (tl *TestLab) CheckNetworks() {
	tl.T.Helper()
	hosts, err := tl.Hosts()
	if err != nil {
		tl.T.Error(err)
	}

	// t.Context is already canceled during cleanup
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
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
			tl.T.Error(err)
		}

		return
	}
}

// errCannotCheck means that a host is not a manager or has no quorum.
var errCannotCheck = errors.New("it cannot say")

// InspectShop returns what a manager says of the stack shop.
func (tl *TestLab) InspectShop(via int) (stack shoalapi.Stack) {
	tl.WaitFor(time.Minute, "a manager describes the stack", func(context.Context) error {
		code, body := tl.CallAPI(via, http.MethodGet, shoalapi.PathStack.For("shop")+"?brief=1", "")
		if code != http.StatusOK {
			return fmt.Errorf("status %d: %s", code, body)
		}
		return json.Unmarshal([]byte(body), &stack)
	})
	return stack
}

// WaitUpdateStatus waits until the "state: message" of the service's update starts with text.
func (tl *TestLab) WaitUpdateStatus(service, text string, timeout time.Duration) {
	tl.T.Helper()
	tl.WaitFor(timeout, service+" is "+text, func(context.Context) error {
		out, err := tl.TryCLI(1, "service", "inspect", service,
			"--format", "{{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}")
		if err == nil && !strings.HasPrefix(out, text) {
			err = fmt.Errorf("it is %s", out)
		}
		return err
	})
}

// InspectTimeline returns a stack's restore points, oldest first.
func (tl *TestLab) InspectTimeline(name string) []shoalapi.TimelineEntry {
	var stack shoalapi.Stack
	tl.WaitFor(time.Minute, "a manager describes the stack", func(context.Context) error {
		code, body := tl.CallAPI(1, http.MethodGet, shoalapi.PathStack.For(name), "")
		if code != http.StatusOK {
			return fmt.Errorf("status %d: %s", code, body)
		}
		return json.Unmarshal([]byte(body), &stack)
	})

	return slices.DeleteFunc(stack.Timeline, func(e shoalapi.TimelineEntry) bool {
		return e.Kind == shoalapi.TimelineRevision
	})
}

// CloseCopyPort makes other nodes pull the volumes of host n through the managers.
func (tl *TestLab) CloseCopyPort(n int) (reopen func()) {
	nft := func(rules string) { tl.InNamespace(tl.Host(n).Namespace, "nft", rules) }

	nft("table inet closed { chain in { type filter hook input priority 0; tcp dport 7946 drop; }; }")
	return func() { nft("delete table inet closed") }
}
