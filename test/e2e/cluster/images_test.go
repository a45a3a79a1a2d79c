package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// buildVersion builds a tag on host n whose file /version holds the text.
func buildVersion(tl *e2e.TestLab, n int, tag, version string) {
	tl.T.Helper()
	dir := tl.T.TempDir()
	dockerfile := fmt.Sprintf("FROM %s/busybox\nCOPY version /\nSTOPSIGNAL SIGKILL\nCMD [\"sleep\", \"infinity\"]\n",
		lab.Registry)
	tl.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o600))
	tl.Check(os.WriteFile(filepath.Join(dir, "version"), []byte(version), 0o600))
	tl.CLI(n, "build", "--quiet", "-t", tag, dir)
}

// waitImageCopies waits until the swarm's images have these numbers of copies, the newest first.
func waitImageCopies(tl *e2e.TestLab, n int, want string) {
	tl.T.Helper()
	lines := "[" + strings.ReplaceAll(want, " ", "]\n[") + "]"
	tl.WaitOutput(n, lines, "image", "ls", "--swarm", "--format", "[{{.Copies}}]")
}

// pruneAll removes from a host all that a user can remove.
func pruneAll(tl *e2e.TestLab, n int) {
	tl.T.Helper()
	tl.CLI(n, "system", "prune", "--all", "--force")
	tl.CLI(n, "builder", "prune", "--all", "--force")
}

func TestImagesWithoutARegistry(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 2)

	// A follower's plain tag runs everywhere.
	buildVersion(tl, 2, "app:1", "plain")
	create := []string{"service", "create", "--detach", "--name", "app", "--mode", "global", "app:1"}
	out, ok := tl.DockerCLI(2, create...)
	if ok && !strings.Contains(out, "app:1 is in no registry: nodes that lack it get the one of node2.") {
		t.Errorf("the stock client printed:\n%s", out)
	}
	if !ok {
		tl.CLI(2, create...)
	}
	tl.WaitRunning(1, "app", 3, time.Minute)

	// No prune takes what a rollback needs.
	buildVersion(tl, 1, "swarm.alt/web:1", "first")
	tl.CLI(1, "service", "create", "--detach", "--name", "web", "--replicas", "0", "swarm.alt/web:1")
	buildVersion(tl, 1, "swarm.alt/web:1", "second")
	tl.CLI(1, "service", "update", "--detach", "--image", "swarm.alt/web:1", "--replicas", "0", "web")
	waitImageCopies(tl, 1, "3 3 3")
	for n := 1; n <= 3; n++ {
		pruneAll(tl, n)
	}

	tl.CLI(1, "service", "rollback", "--detach", "web")
	tl.CLI(1, "service", "update", "--detach", "--replicas", "1", "--constraint-add", "node.role==worker", "web")
	tl.WaitRunning(1, "web", 1, time.Minute)
	tl.WaitOutput(1, "first", "exec", "web.1", "cat", "/version")
	tl.CLI(1, "service", "update", "--detach", "--constraint-rm", "node.role==worker", "web")

	// A node that leaves has ordinary images.
	if out := tl.CLI(1, "node", "retire", "--timeout", "30s", "node3"); !strings.Contains(out, "move images") {
		t.Errorf("the retirement printed:\n%s", out)
	}
	if out := tl.CLI(3, "image", "ls", "--format", "{{.Repository}}"); strings.Count(out, "swarm.alt/") != 3 {
		t.Errorf("after leaving, the node has the images:\n%s", out)
	}
}

func TestImagesAfterARestore(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(1, 1)
	buildVersion(tl, 1, "app:1", "saved")
	tl.CLI(1, "service", "create", "--detach", "--name", "app", "app:1")
	tl.WaitRunning(1, "app", 1, time.Minute)

	backup := filepath.Join(tl.Dir(), "swarm.backup")
	tl.CLI(1, "swarm", "backup", "--with-images", backup)
	tl.Check(tl.Kill(t.Context(), 1))

	// Every holder is down.
	tl.CLI(2, "swarm", "restore", "--advertise-addr", tl.Host(2).Addr, backup)
	tl.WaitOutput(2, "app:1 is only on nodes that are down: bring back node1", "image", "ls", "--swarm")
	tl.WaitOutput(2, "node1", "service", "ps", "--no-trunc", "--filter", "node=node2", "--format", "{{.Error}}", "app")

	// Every copy is lost.
	tl.WantRefusal(2, []string{"the last copy of app:1"}, "node", "rm", "node1")
	tl.CLI(2, "node", "rm", "--force", "node1")
	tl.WaitOutput(2, "app:1 is on no node", "image", "ls", "--swarm")
	tl.WantRefusal(2, []string{"the backup lacks app:1"}, "swarm", "backup", "--with-images", backup+"2")

	tl.CLI(2, "load", "-i", backup+".images")
	waitImageCopies(tl, 2, "1")
	tl.WaitOutput(2, "saved", "exec", "app.1", "cat", "/version")
}

func TestOnlyADeployReleasesALocalTag(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	const file = "services: {web: {image: app, restart: always, deploy: {update_config: {monitor: 100ms}}}}"
	f := tl.NewFolder()
	buildVersion(tl, 1, "app", "first")
	f.Deploy(file)
	tl.CLI(1, "exec", "shop_web.1", "sh", "-c", "echo kept >/file")

	buildVersion(tl, 1, "app", "second")
	tl.CLI(1, "image", "prune", "--force")
	tl.CLI(1, "compose", "-p", "shop", "restart")
	tl.WaitOutput(1, "firstkept", "exec", "shop_web.1", "cat", "/version", "/file")

	f.Deploy(file)
	tl.WaitOutput(1, "second", "exec", "shop_web.1", "cat", "/version")

	pruneAll(tl, 1)
	tl.CLI(1, "stack", "rollback", "--wait", "shop")
	tl.WaitOutput(1, "first", "exec", "shop_web.1", "cat", "/version")
}
