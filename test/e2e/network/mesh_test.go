package network_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestEncryptedMesh recreates the routing mesh with encryption and then without. Traffic forwarded between nodes must
// be readable on the wire only without it. Tasks must see the client's address either way, and key rotation must lose
// no request.
func TestEncryptedMesh(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	const marker = "client-port: " // in every response; node2 gets only forwarded requests
	wire := startTap(tl, 2, marker)
	remake := func(args ...string) {
		t.Helper()
		name := strings.TrimSpace(tl.CLI(1, "network", "ls", "--filter", "driver=overlay", "--format", "{{.Name}}"))
		if code, text := tl.CallAPI(1, "DELETE", "/networks/"+name, ""); code != 204 {
			t.Fatalf("remove the mesh %s: %d %s", name, code, text)
		}

		tl.CLI(1, append([]string{"network", "create", "--driver", "overlay", "--ingress"}, args...)...)
	}
	serve := func(what string) {
		t.Helper()
		tl.CLI(1, "service", "create", "--quiet", "--name", "hello", "--mode", "global",
			"--publish", "8080:80", "hello:1")
		for _, url := range []string{"http://" + tl.Host(1).Addr + ":8080", "http://[" + tl.Host(1).Addr6 + "]:8080"} {
			for host, a := range tl.WaitAllRespond(lab.ClientNamespace, url, 3, 20*time.Second) {
				if c := a["client"]; !strings.HasSuffix(c, ":250") && c != lab.ClientAddr {
					t.Errorf("%s: %s sees %s, not the client", what, host, c)
				}
			}
		}
	}
	readable := func(what string) {
		t.Helper()
		tl.WaitFor(10*time.Second, what+", the wire shows the answers", func(context.Context) error {
			if wire.count(marker) == 0 {
				return errors.New("nothing yet")
			}

			return nil
		})
	}

	serve("at first")
	readable("at first")
	code, text := tl.CallAPI(1, "DELETE", "/networks/ingress", "")
	if code == 204 || !strings.Contains(text, "ingress network cannot be removed because service") {
		t.Errorf("a mesh that is in use: %d %s", code, text)
	}

	tl.CLI(1, "service", "rm", "hello")

	remake("--opt", "encrypted", "sealed")
	wire.reset()
	serve("encrypted")
	a := tl.StartTraffic(1, e2e.RequestInterval)
	tl.CLI(1, "swarm", "ca", "--rotate", "--quiet") // a new certificate also rotates a node's key
	a.Stop()
	if len(a.Failed) > 0 || a.Responses < 20 {
		t.Errorf("while keys are renewed, %d requests are answered and %d fail: %q",
			a.Responses, len(a.Failed), a.Failed[:min(10, len(a.Failed))])
	}

	tl.CheckNetworks()
	if n := wire.count(marker); n > 0 {
		t.Errorf("%d packets contain plaintext on the encrypted mesh", n)
	}

	tl.CLI(1, "service", "rm", "hello")

	remake("plain")
	serve("in the open again")
	readable("in the open again")
	tl.WaitFor(20*time.Second, "nobody encrypts any more", func(ctx context.Context) error {
		for n := 1; n <= 3; n++ {
			if _, err := os.Stat(filepath.Join(tl.Host(n).Run, "netns", "encrypted")); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("node%d has the namespace: %v", n, err)
			}
		}

		return nil
	})
}
