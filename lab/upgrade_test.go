package lab_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// nextVersionMarker is the value that a build with the tag shoal_next stores in a field unknown to this version.
const nextVersionMarker = "a field of the next version"

// buildNext builds the next version's daemon into bin, where it finds the shim.
func buildNext(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs("../bin/shoald-next")
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-tags", "shoal_next",
		"-ldflags", "-s -w", "-o", path, "../cmd/shoald")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOGC=300")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	return path
}

// replaceDaemon stops a host's daemon and starts another binary, as in an upgrade. The host stays up.
func (tl *testLab) replaceDaemon(n int, daemon string) error {
	tl.t.Helper()
	pid, err := tl.DaemonPID(n)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}

	tl.waitFor(20*time.Second, fmt.Sprintf("the daemon of node%d ends", n), func(context.Context) error {
		if now, err := tl.DaemonPID(n); err == nil && now == pid {
			return fmt.Errorf("it runs")
		}

		return nil
	})
	if err := os.WriteFile(filepath.Join(tl.Host(n).Dir, "daemon"), []byte(daemon), 0o644); err != nil {
		return err
	}

	return tl.Start(tl.t.Context(), n)
}

// featureLevel returns the swarm's feature level as seen by host n.
func (tl *testLab) featureLevel(n int) (int, error) {
	out, err := tl.tryShoal(n, "swarm", "health", "--format", "json")
	if out == "" { // with a report, the error only means that the swarm is degraded
		return 0, err
	}

	var h struct{ Level int }
	err = json.Unmarshal([]byte(out), &h)
	return h.Level, err
}

// waitVersionReported waits until the record of host n has the version that it now runs. Its status does not tell:
// it stays Ready through a quick restart.
func (tl *testLab) waitVersionReported(n int) {
	tl.t.Helper()
	want := tl.shoal(n, "info", "--format", "{{.ServerVersion}}") + " ready"

	tl.waitFor(30*time.Second, fmt.Sprintf("node%d has reported its version", n), func(context.Context) error {
		const format = "{{.Description.Engine.EngineVersion}} {{.Status.State}}"
		got, err := tl.tryShoal(n, "node", "inspect", "--format", format, tl.Host(n).Name)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}

		return err
	})
}

// hasNextVersionMarker reports whether the swarm's records contain nextVersionMarker.
func (tl *testLab) hasNextVersionMarker(n int) bool {
	tl.t.Helper()
	file := filepath.Join(tl.t.TempDir(), "backup")
	tl.shoal(n, "swarm", "backup", file)
	data, err := os.ReadFile(file)
	if err != nil {
		tl.t.Fatal(err)
	}
	return bytes.Contains(data, []byte(nextVersionMarker))
}

// TestUpgrade upgrades a swarm one manager at a time. New features must stay off until every manager has them, no
// container may stop, and afterwards the old version must be refused as a manager.
func TestUpgrade(t *testing.T) {
	requireLab(t, nil)
	next := buildNext(t)
	current, err := filepath.Abs("../bin/shoald")
	if err != nil {
		t.Fatal(err)
	}

	tl := newTestLab(t, 4)
	tl.createSwarm(3, 3)
	tl.shoal(1, "service", "create", "--quiet", "--update-monitor", "1s",
		"--name", "hello", "--replicas", "3", "hello:1")
	tl.waitRunning(1, "hello", 3, 10*time.Second)
	containers := func() string {
		var all []string
		for n := 1; n <= 3; n++ {
			all = append(all, tl.shoal(n, "container", "ls", "--no-trunc", "--format", "{{.ID}} {{.State}}"))
		}

		return strings.Join(all, "\n")
	}
	before := containers()
	order := []int{1, 2, 3} // node1 leads
	if leader := tl.waitLeader(1, 10*time.Second); leader != 1 {
		order = []int{leader, leader%3 + 1, (leader+1)%3 + 1}
	}

	// Upgrade the followers first, then downgrade one of them again.
	for i, n := range order[1:] {
		if err := tl.replaceDaemon(n, next); err != nil {
			t.Fatal(err)
		}

		tl.waitVersionReported(n)
		tl.shoal(n, "service", "create", "--quiet", "--detach", "--replicas", "0",
			"--name", fmt.Sprintf("mixed%d", i), "hello:1")
	}

	tl.shoal(1, "swarm", "update", "--task-history-limit", "7")
	if l, err := tl.featureLevel(order[1]); err != nil || l != 1 || tl.hasNextVersionMarker(order[1]) {
		t.Errorf("with a manager of the old version the level is %d, %v", l, err)
	}

	if err := tl.replaceDaemon(order[1], current); err != nil {
		t.Fatalf("downgrade at the old feature level: %v", err)
	}

	tl.waitVersionReported(order[1])

	// Upgrade the leader and the downgraded follower.
	for _, n := range order[:2] {
		if l, err := tl.featureLevel(order[2]); err != nil || l != 1 {
			t.Errorf("before node%d has the next version the level is %d, %v", n, l, err)
		}

		if err := tl.replaceDaemon(n, next); err != nil {
			t.Fatal(err)
		}

		tl.waitVersionReported(n)
	}

	tl.waitFor(20*time.Second, "the swarm has the next level", func(context.Context) error {
		l, err := tl.featureLevel(order[2])
		if err == nil && (l != cluster.Level+1 || !tl.hasNextVersionMarker(order[2])) {
			err = fmt.Errorf("it is %d", l)
		}

		return err
	})
	if now := containers(); now != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, now)
	}

	tl.waitFor(20*time.Second, "the swarm is healthy", func(context.Context) error {
		_, err := tl.tryShoal(2, "swarm", "health")
		return err
	})

	if got := tl.shoal(3, "service", "ls", "-q"); len(strings.Fields(got)) != 3 {
		t.Errorf("services %q", got)
	}

	// The old version may join as a worker. It cannot become a manager by joining, promotion or downgrade.
	first := tl.Host(order[0]).Addr + ":2377"
	supported, needed := fmt.Sprint("supports feature level ", cluster.Level), fmt.Sprint("level ", cluster.Level+1)
	tl.wantRefusal(4, []string{supported, needed, "install a newer version"},
		"swarm", "join", "--token", tl.shoal(1, "swarm", "join-token", "-q", "manager"), first)
	tl.shoal(4, "swarm", "join", "--token", tl.shoal(1, "swarm", "join-token", "-q", "worker"), first)
	tl.waitNodeStatus(1, 4, "Ready", 20*time.Second)
	tl.wantRefusal(1, []string{"cannot become a manager", needed}, "node", "promote", "node4")
	_ = tl.replaceDaemon(order[1], current) // it exits quickly, possibly before it responds
	tl.waitFor(20*time.Second, "the old version does not run", func(context.Context) error {
		if pid, err := tl.DaemonPID(order[1]); err == nil {
			return fmt.Errorf("process %d", pid)
		}

		log, err := os.ReadFile(tl.Host(order[1]).Log)
		if err == nil && !bytes.Contains(log, []byte("older than the swarm")) {
			err = fmt.Errorf("its log does not say why")
		}

		return err
	})
}
