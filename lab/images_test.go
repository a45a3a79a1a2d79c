package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// buildVersion builds a tag on host n whose file /version holds the text.
func (tl *testLab) buildVersion(n int, tag, version string) {
	tl.t.Helper()
	dir := tl.t.TempDir()
	dockerfile := fmt.Sprintf("FROM %s/busybox\nCOPY version /\nSTOPSIGNAL SIGKILL\nCMD [\"sleep\", \"infinity\"]\n",
		lab.Registry)
	tl.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o600))
	tl.check(os.WriteFile(filepath.Join(dir, "version"), []byte(version), 0o600))
	tl.shoal(n, "build", "--quiet", "-t", tag, dir)
}

// waitOutput waits until a command on host n prints a text.
func (tl *testLab) waitOutput(n int, want string, args ...string) {
	tl.t.Helper()
	tl.waitFor(90*time.Second, fmt.Sprintf("%v prints %q", args, want), func(context.Context) error {
		out, err := tl.tryShoal(n, args...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("got:\n%s", out)
		}
		return err
	})
}

// waitImageCopies waits until the swarm's images have these numbers of copies, the newest first.
func (tl *testLab) waitImageCopies(n int, want string) {
	tl.t.Helper()
	lines := "[" + strings.ReplaceAll(want, " ", "]\n[") + "]"
	tl.waitOutput(n, lines, "image", "ls", "--swarm", "--format", "[{{.Copies}}]")
}

// pruneAll removes from a host all that a user can remove.
func (tl *testLab) pruneAll(n int) {
	tl.t.Helper()
	tl.shoal(n, "system", "prune", "--all", "--force")
	tl.shoal(n, "builder", "prune", "--all", "--force")
}

func TestImagesWithoutARegistry(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 2)

	// A follower's plain tag runs everywhere.
	tl.buildVersion(2, "app:1", "plain")
	create := []string{"service", "create", "--detach", "--name", "app", "--mode", "global", "app:1"}
	out, ok := tl.docker(2, create...)
	if ok && !strings.Contains(out, "app:1 is in no registry: nodes that lack it get the one of node2.") {
		t.Errorf("the stock client printed:\n%s", out)
	}
	if !ok {
		tl.shoal(2, create...)
	}
	tl.waitRunning(1, "app", 3, time.Minute)

	// No prune takes what a rollback needs.
	tl.buildVersion(1, "swarm.alt/web:1", "first")
	tl.shoal(1, "service", "create", "--detach", "--name", "web", "--replicas", "0", "swarm.alt/web:1")
	tl.buildVersion(1, "swarm.alt/web:1", "second")
	tl.shoal(1, "service", "update", "--detach", "--image", "swarm.alt/web:1", "--replicas", "0", "web")
	tl.waitImageCopies(1, "3 3 3")
	for n := 1; n <= 3; n++ {
		tl.pruneAll(n)
	}

	tl.shoal(1, "service", "rollback", "--detach", "web")
	tl.shoal(1, "service", "update", "--detach", "--replicas", "1", "--constraint-add", "node.role==worker", "web")
	tl.waitRunning(1, "web", 1, time.Minute)
	tl.waitOutput(1, "first", "exec", "web.1", "cat", "/version")
	tl.shoal(1, "service", "update", "--detach", "--constraint-rm", "node.role==worker", "web")

	// A node that leaves has ordinary images.
	if out := tl.shoal(1, "node", "retire", "--timeout", "30s", "node3"); !strings.Contains(out, "move images") {
		t.Errorf("the retirement printed:\n%s", out)
	}
	if out := tl.shoal(3, "image", "ls", "--format", "{{.Repository}}"); strings.Count(out, "swarm.alt/") != 3 {
		t.Errorf("after leaving, the node has the images:\n%s", out)
	}
}

func TestImagesAfterARestore(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(1, 1)
	tl.buildVersion(1, "app:1", "saved")
	tl.shoal(1, "service", "create", "--detach", "--name", "app", "app:1")
	tl.waitRunning(1, "app", 1, time.Minute)

	backup := filepath.Join(tl.Dir(), "swarm.backup")
	tl.shoal(1, "swarm", "backup", "--with-images", backup)
	tl.check(tl.Kill(t.Context(), 1))

	// Every holder is down.
	tl.shoal(2, "swarm", "restore", "--advertise-addr", tl.Host(2).Addr, backup)
	tl.waitOutput(2, "app:1 is only on nodes that are down: bring back node1", "image", "ls", "--swarm")
	tl.waitOutput(2, "node1", "service", "ps", "--no-trunc", "--filter", "node=node2", "--format", "{{.Error}}", "app")

	// Every copy is lost.
	tl.wantRefusal(2, []string{"the last copy of app:1"}, "node", "rm", "node1")
	tl.shoal(2, "node", "rm", "--force", "node1")
	tl.waitOutput(2, "app:1 is on no node", "image", "ls", "--swarm")
	tl.wantRefusal(2, []string{"the backup lacks app:1"}, "swarm", "backup", "--with-images", backup+"2")

	tl.shoal(2, "load", "-i", backup+".images")
	tl.waitImageCopies(2, "1")
	tl.waitOutput(2, "saved", "exec", "app.1", "cat", "/version")
}
