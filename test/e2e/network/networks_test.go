package network_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// requestCount is the number of consecutive requests sent to a service while its tasks change.
const requestCount = 200

// TestNetworks runs services on overlay networks created through a follower, with the nodes connected over IPv6.
// Names and VIPs must reach tasks on every node, but only within a network. Scaling down must lose no request, a dead
// node must affect only its own tasks, and removal must leave nothing behind.
func TestNetworks(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.Ipv6 = true
	tl.CreateSwarm(3, 3)
	for n := 1; n <= 3; n++ {
		at := strings.TrimSpace(tl.CLI(1, "node", "inspect", tl.Host(n).Name, "--format", "{{.Status.Addr}}"))
		if at != tl.Host(n).Addr6 {
			t.Fatalf("node%d is reached at %s", n, at)
		}
	}

	follower := tl.WaitLeader(1, 10*time.Second)%3 + 1
	tl.CLI(follower, "network", "create", "--driver", "overlay", "shop")
	tl.CLI(follower, "network", "create", "--driver", "overlay", "--internal", "--opt", "encrypted", "vault")
	tl.WantRefusal(follower, []string{"network with name shop already exists"},
		"network", "create", "--driver", "overlay", "shop")

	tl.WantRefusal(1, []string{"docker_gwbridge is a pre-defined network and cannot be removed"},
		"network", "rm", "docker_gwbridge")
	tl.WantRefusal(1, []string{"a docker_gwbridge of one's own is not implemented"},
		"network", "create", "docker_gwbridge")

	tl.CLI(1, "service", "create", "--detach", "--update-monitor", "1s", "--name", "web",
		"--replicas", "4", "--network", "name=shop,alias=www", "hello:1")
	tl.CLI(1, "service", "create", "--detach", "--init", "--name", "probe", "--mode", "global",
		"--network", "shop", "busybox:latest", "sleep", "1000")
	tl.CLI(1, "service", "create", "--detach", "--init", "--name", "safe", "--mode", "global", "--network", "vault",
		"busybox:latest", "httpd", "-f", "-p", "80")
	tl.WaitRunning(1, "web", 4, 30*time.Second)
	tl.WaitRunning(1, "safe", 3, 30*time.Second)

	// execIn runs a script in the service's container on host n.
	execIn := func(n int, service, script string) (string, error) {
		id, err := tl.TryCLI(n, "container", "ls", "-q", "--filter", "label=com.docker.swarm.service.name="+service)
		if err != nil {
			return "", err
		}
		id = strings.TrimSpace(id)
		if id == "" || strings.Contains(id, "\n") {
			return "", fmt.Errorf("node%d has these containers of %s: %q", n, service, id)
		}

		return tl.TryCLI(n, "exec", id, "sh", "-c", script)
	}
	// countBackends returns the number of distinct tasks that respond at name.
	countBackends := func(n int, name string) (int, error) {
		out, err := execIn(n, "probe", "for i in $(seq 40); do wget -q -O - http://"+name+"/ || exit 1; done")
		hostnames := map[string]bool{}
		for line := range strings.Lines(out) {
			if h, ok := strings.CutPrefix(line, "hostname: "); ok {
				hostnames[h] = true
			}
		}

		return len(hostnames), err
	}
	reaches := func(n int, name string, want int) {
		t.Helper()
		tl.WaitFor(20*time.Second, fmt.Sprintf("from node%d, %d tasks answer at %s",
			n, want, name), func(context.Context) error {
			got, err := countBackends(n, name)
			if err == nil && got != want {
				err = fmt.Errorf("%d do", got)
			}

			return err
		})
	}

	for n := 1; n <= 3; n++ {
		for _, name := range []string{"web", "www", "tasks.web"} {
			reaches(n, name, 4)
		}
	}

	vip := strings.TrimSpace(tl.CLI(1, "service", "inspect", "web",
		"--format", "{{range .Endpoint.VirtualIPs}}{{.Addr.Addr}}{{end}}"))
	for n := 1; n <= 3; n++ {
		out, err := execIn(n, "safe", "nslookup web 127.0.0.11; wget -q -O - http://"+vip+"/")
		if err == nil || strings.Contains(out, "hostname") {
			t.Errorf("a task of another network reaches the service: %s %v", out, err)
		}
	}

	// Traffic on the encrypted network reaches all its tasks and is unreadable on the wire.
	wire := startTap(tl, 1, "said-in-the-open", "said-in-secret")
	send := func(service, name, text string) {
		t.Helper()
		script := "for i in $(seq 20); do wget -q -O - http://" + name + "/" + text +
			" 2>&1 | grep -q -e hostname -e 404 || exit 1; done"
		if out, err := execIn(1, service, script); err != nil {
			t.Errorf("%s does not reach all of %s: %v %s", service, name, err, out)
		}
	}
	send("probe", "web", "said-in-the-open")
	send("safe", "safe", "said-in-secret")
	tl.WaitFor(10*time.Second, "the wire shows what is not encrypted", func(context.Context) error {
		if wire.count("said-in-the-open") == 0 {
			return errors.New("nothing yet")
		}

		return nil
	})

	startRequests := func(n int) chan error {
		done := make(chan error, 1)
		go func() {
			out, err := execIn(n, "probe", fmt.Sprintf("for i in $(seq %d); do wget -q -O /dev/null http://web/ || echo lost $i; done", requestCount))
			if err == nil && strings.Contains(out, "lost") {
				err = errors.New(out)
			}

			done <- err
		}()
		return done
	}
	load := startRequests(2)
	tl.CLI(1, "service", "scale", "--detach", "web=1")
	if err := <-load; err != nil {
		t.Errorf("requests while tasks stop: %v", err)
	}

	tl.WaitRunning(1, "web", 1, 20*time.Second)
	tl.CLI(1, "service", "scale", "--detach", "web=6")
	tl.WaitRunning(1, "web", 6, 20*time.Second)
	reaches(1, "web", 6)

	if err := tl.Kill(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	at := 1
	tl.WaitNodeStatus(at, 3, "Down", 30*time.Second)
	tl.WaitRunning(at, "web", 6, 30*time.Second, 3)
	reaches(1, "web", 6)
	reaches(2, "web", 6)
	if err := tl.Start(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitNodeStatus(at, 3, "Ready", 30*time.Second)
	reaches(3, "web", 6)

	// A node that is partitioned while every address changes learns the new ones (moby#53142). The final
	// CheckNetworks verifies that no node keeps the old ones (moby#52661).
	if err := tl.Cut(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitNodeStatus(at, 3, "Down", 30*time.Second)
	tl.WaitRunning(at, "web", 6, 30*time.Second, 3)
	for range 2 {
		tl.CLI(1, "service", "update", "--quiet", "--force", "--update-parallelism", "0", "web")
	}

	if err := tl.Heal(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	tl.WaitNodeStatus(at, 3, "Ready", 30*time.Second)
	for n := 1; n <= 3; n++ {
		reaches(n, "web", 6)
	}

	send("safe", "safe", "said-in-secret")
	if n := wire.count("said-in-secret"); n > 0 {
		t.Errorf("%d packets contain plaintext on the encrypted network", n)
	}

	tl.WantRefusal(follower, []string{"is in use by service"}, "network", "rm", "shop")
	tl.CLI(1, "service", "rm", "web", "probe", "safe")
	tl.CLI(2, "network", "rm", "shop", "vault")
	tl.WaitFor(30*time.Second, "no node has a part of the networks", func(context.Context) error {
		for n := 1; n <= 3; n++ {
			var left []string
			for _, kind := range []string{"net-*", "encrypted"} {
				some, err := filepath.Glob(filepath.Join(tl.Host(n).Run, "netns", kind))
				if err != nil {
					return err
				}

				left = append(left, some...)
			}

			if len(left) > 0 {
				return fmt.Errorf("node%d has %v", n, left)
			}
			if _, err := os.Stat(tl.Host(n).Run); err != nil {
				return err
			}
		}

		return nil
	})
}
