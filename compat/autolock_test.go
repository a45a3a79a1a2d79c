package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"shoal.dev/shoal/lab"
)

const lockedMessage = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.`

// restartDaemon stops a host's daemon with sig and starts it again.
func restartDaemon(t *testing.T, s *lab.Solo, sig syscall.Signal) {
	t.Helper()
	if err := s.Stop(t.Context(), sig); err != nil {
		t.Fatal(err)
	}
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// unlock runs `docker swarm unlock` with a key on its standard input.
func unlock(t *testing.T, s *lab.Solo, key string) (string, error) {
	t.Helper()
	all := s.Command(filepath.Join("..", "bin", "clients", "docker"), "-H", "unix://"+s.Socket, "swarm", "unlock")
	cmd := exec.CommandContext(t.Context(), all[0], all[1:]...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+t.TempDir())
	cmd.Stdin = strings.NewReader(key + "\n")
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// TestAutolock uses the stock client to lock a manager, restart or kill its daemon, and unlock it. While it is
// locked, tasks keep running and local container commands work, but swarm commands fail.
func TestAutolock(t *testing.T) {
	l := openLab(t)
	requireClient(t, l, "docker")
	s := startSolo(t, l, nil)
	out := mustDocker(t, s, "swarm", "init", "--autolock")
	key := ""
	for f := range strings.FieldsSeq(out) {
		if strings.HasPrefix(f, "SWMKEY-1-") {
			key = f
		}
	}

	if got := mustDocker(t, s, "swarm", "unlock-key", "-q"); key == "" || got != key {
		t.Fatalf("init printed %q, the key is %q", out, got)
	}

	mustDocker(t, s, "service", "create", "--detach=false", "--quiet", "--name", "web", "hello:1")
	mustDocker(t, s, "run", "-d", "--name", "plain", "hello:1")
	running := mustDocker(t, s, "ps", "-q", "--no-trunc")

	checkLocked := func() {
		t.Helper()
		got := mustDocker(t, s, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}")
		if got != "locked false" {
			t.Errorf("info: %s", got)
		}

		if got := mustDocker(t, s, "info"); !strings.Contains(got, "Swarm: locked") {
			t.Errorf("info does not say that the swarm is locked:\n%s", got)
		}

		for _, args := range [][]string{
			{"node", "ls"}, {"service", "ls"}, {"service", "create", "hello:1"},
			{"swarm", "update", "--autolock=false"}, {"swarm", "unlock-key"},
			{"stack", "ls"}, {"secret", "ls"}, {"swarm", "join-token", "worker"},
			{"node", "update", "--availability", "drain", "self"},
		} {
			out, err := runDocker(t, s, append([]string{"-H", "unix://" + s.Socket}, args...)...)
			if err == nil || !strings.Contains(out, lockedMessage) {
				t.Errorf("docker %v: %v: %s", args, err, out)
			}
		}

		if now := mustDocker(t, s, "ps", "-q", "--no-trunc"); now != running {
			t.Errorf("running were\n%s\nand are\n%s", running, now)
		}

		mustDocker(t, s, "exec", "plain", "/hello", "-h")
		mustDocker(t, s, "run", "--rm", "busybox", "true")
	}

	restartDaemon(t, s, syscall.SIGTERM)
	checkLocked()
	if out, err := unlock(t, s, "SWMKEY-1-"+strings.Repeat("A", 43)); err == nil ||
		!strings.Contains(out, "swarm could not be unlocked: invalid key provided") {
		t.Errorf("the wrong key: %v: %s", err, out)
	}

	if out, err := unlock(t, s, "sesame"); err == nil || !strings.Contains(out, "invalid key string") {
		t.Errorf("no key: %v: %s", err, out)
	}

	checkLocked()
	if out, err := unlock(t, s, key); err != nil {
		t.Fatalf("the key: %v: %s", err, out)
	}

	checkUnlocked := func() {
		t.Helper()
		if got := mustDocker(t, s, "node", "ls", "--format", "{{.ManagerStatus}}"); got != "Leader" {
			t.Errorf("unlocked, the node is %q", got)
		}

		eventually(t, "the service has its task", func() error {
			if got := mustDocker(t, s, "service", "ls", "--format", "{{.Replicas}}"); got != "1/1" {
				return fmt.Errorf("it has %s", got)
			}

			return nil
		})
		if now := mustDocker(t, s, "ps", "-q", "--no-trunc"); now != running {
			t.Errorf("running were\n%s\nand are\n%s", running, now)
		}
	}
	checkUnlocked()

	// After a rotation only the new key unlocks. A daemon that is killed before it has resealed its files needs the
	// old key once more, and reseals them when it has replayed its log.
	next := mustDocker(t, s, "swarm", "unlock-key", "--rotate", "-q")
	eventually(t, "the old key is worth nothing", func() error {
		restartDaemon(t, s, syscall.SIGKILL)
		if out, err := unlock(t, s, key); err == nil {
			checkUnlocked()
			return fmt.Errorf("it opens: %s", out)
		}

		return nil
	})
	checkLocked()
	if out, err := unlock(t, s, next); err != nil {
		t.Fatalf("the new key: %v: %s", err, out)
	}

	checkUnlocked()
	if out, err := unlock(t, s, next); err == nil || !strings.Contains(out, "swarm is not locked") {
		t.Errorf("unlocked twice: %v: %s", err, out)
	}

	// Disable autolock.
	mustDocker(t, s, "swarm", "update", "--autolock=false")
	eventually(t, "a restart needs no key", func() error {
		restartDaemon(t, s, syscall.SIGTERM)
		if got := mustDocker(t, s, "info", "--format", "{{.Swarm.LocalNodeState}}"); got != "active" {
			_, err := unlock(t, s, next)
			checkUnlocked()
			return fmt.Errorf("it is %s (%v)", got, err)
		}

		return nil
	})
	checkUnlocked()

	// A locked node can leave with --force.
	mustDocker(t, s, "swarm", "update", "--autolock=true")
	eventually(t, "it is locked again", func() error {
		restartDaemon(t, s, syscall.SIGTERM)
		if got := mustDocker(t, s, "info", "--format", "{{.Swarm.LocalNodeState}}"); got != "locked" {
			return fmt.Errorf("it is %s", got)
		}

		return nil
	})
	if out, err := runDocker(t, s, "-H", "unix://"+s.Socket, "swarm", "leave"); err == nil ||
		!strings.Contains(out, "Please unlock it first or use `--force`") {
		t.Errorf("leaving: %v: %s", err, out)
	}

	mustDocker(t, s, "swarm", "leave", "--force")
	mustDocker(t, s, "swarm", "init")
}
