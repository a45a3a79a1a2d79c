package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestReadyMeansReachable checks what a node finds out about real containers that do not serve.
func TestReadyMeansReachable(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.EnableEdge(1)

	mistakes := []struct{ service, args, finding string }{
		{"loopback", "busybox httpd -f -p 127.0.0.1:3000", "listens on 127.0.0.1:3000, which is unreachable"},
		{"port", "busybox httpd -f -p 80", "shoal.http names port 3000, but the program listens on 80"},
		{"forwards", "busybox httpd -f -p 81", "but the program listens on 81"},
		{"silent", "--network back busybox sleep 999", "but nothing listens on it"},
		{"health", "--health-cmd curl busybox httpd -f -p 3000", "curl: not found"},
		{"program", "busybox htpd", `cannot run "htpd": executable file not found`},
		{"user", "--user ap busybox httpd -f", "cannot start: unable to find user ap"},
		{"memory", "--limit-memory 16m busybox dd if=/dev/zero of=/dev/null bs=200M", "at its limit of 16MiB"},
		{"platform", "--no-resolve-image foreign /app", "has an image for linux/s390x, but its node is linux/"},
	}

	dir := t.TempDir()
	tl.Check(os.WriteFile(filepath.Join(dir, "app"), []byte("\x7fELF for another CPU"), 0o755))
	archive := filepath.Join(dir, "image.tar")
	tl.Check(tl.Command(t.Context(), 1, "tar", "-C", dir, "-cf", archive, "app").Run())
	tl.CLI(1, "import", "--platform", "linux/s390x", archive, "foreign")

	tl.CLI(1, "network", "create", "-d", "overlay", "back")
	for _, m := range mistakes {
		tl.CLI(1, strings.Fields(fmt.Sprintf("service create -d --name %s -l shoal.http=http://%[1]s.test=3000 "+
			"-l shoal.reading=compose %s", m.service, m.args))...)
	}

	for _, m := range mistakes {
		tl.WaitFor(time.Minute, "the finding of "+m.service, func(context.Context) error {
			out, err := tl.TryCLI(1, "service", "explain", m.service)
			if !strings.Contains(strings.Join(strings.Fields(out), " "), m.finding) {
				return fmt.Errorf("got %q and error %v, want %q", out, err, m.finding)
			}
			return nil
		})
	}

	// A corrected route reaches the task that is waiting.
	tl.WaitRunning(1, "port", 0, time.Minute)
	tl.CLI(1, "service", "update", "-d", "--label-add", "shoal.http=http://port.test=80", "port")
	tl.WaitRunning(1, "port", 1, time.Minute)

	// So does a rule inside the container, which no socket reveals.
	id := strings.TrimSpace(tl.CLI(1, "ps", "-q", "-f", "name=forwards"))
	namespace := strings.TrimSpace(tl.CLI(1, "inspect", "-f", "/proc/{{.State.Pid}}/ns/net", id))
	const rules = "add table ip own; add chain ip own in { type nat hook prerouting priority -100; }; " +
		"add rule ip own in tcp dport 3000 redirect to :81"
	if out, err := tl.Command(t.Context(), 1, "nsenter", "--net="+namespace, "nft",
		rules).CombinedOutput(); err != nil {
		t.Fatalf("adding the rule: %v: %s", err, out)
	}

	tl.WaitRunning(1, "forwards", 1, time.Minute)
}
