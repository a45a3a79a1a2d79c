package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// previousEnv names a built clone of the release before.
const previousEnv = "SHOAL_PREVIOUS"

// findPrevious returns the folder with the programs of the release before, or skips the test.
func findPrevious(t *testing.T) string {
	t.Helper()
	clone := os.Getenv(previousEnv)
	if clone == "" {
		t.Skip("make test-long runs this")
	}
	return filepath.Join(clone, "bin")
}

// mixedSwarm is a lab whose daemons and clients are of two releases.
type mixedSwarm struct {
	*testLab
	old, current string // the folders with each release's programs
}

// newPreviousLab returns hosts that run the release before, whose client the lab uses until useClient.
func newPreviousLab(t *testing.T, o lab.Options) mixedSwarm {
	old := findPrevious(t)
	tl := openTestLab(t)
	m := mixedSwarm{tl, old, filepath.Join(tl.Root, "bin")}

	tl.Shoald = filepath.Join(old, "shoald")
	m.useClient(old)
	tl.check(tl.Up(t.Context(), o))
	return m
}

func (m mixedSwarm) useClient(programs string) { m.Client = filepath.Join(programs, "shoal") }

// upgrade gives host n today's daemon, and the lab today's client.
func (m mixedSwarm) upgrade(n int) {
	m.t.Helper()
	m.check(m.replaceDaemon(n, filepath.Join(m.current, "shoald")))
	m.useClient(m.current)
	m.waitVersionReported(n)
}

// tryClient runs one release's client without a time limit. It logs and returns all that the client has printed.
func (m mixedSwarm) tryClient(programs string, via int, args ...string) (string, error) {
	m.t.Helper()
	client := []string{"env", "DOCKER_HOST=unix://" + m.Host(via).Socket, filepath.Join(programs, "shoal")}
	cmd := m.Command(m.t.Context(), via, slices.Concat(client, args)...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+m.t.TempDir())

	began := time.Now()
	out, err := cmd.CombinedOutput()
	m.t.Logf("node%d$ %s/shoal %s (%.1f s)\n%s", via, programs, strings.Join(args, " "), time.Since(began).Seconds(), out)
	return string(out), err
}

// runLogged is tryClient through host 1.
func (m mixedSwarm) runLogged(programs string, args ...string) (string, error) {
	m.t.Helper()
	return m.tryClient(programs, 1, args...)
}

// runClient is tryClient for a command that must succeed.
func (m mixedSwarm) runClient(programs string, via int, args ...string) string {
	m.t.Helper()
	out, err := m.tryClient(programs, via, args...)
	m.check(err)
	return out
}

// wantClientRefused is tryClient for a command that must fail with the given advice.
func (m mixedSwarm) wantClientRefused(programs string, via int, advice string, args ...string) {
	m.t.Helper()
	out, err := m.tryClient(programs, via, args...)
	if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), advice) {
		m.t.Errorf("shoal %s: got the error %v, want a refusal with %q", strings.Join(args, " "), err, advice)
	}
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

// waitVersionReported waits until the record of host n has the version that it now runs. Its status does not tell:
// it stays Ready through a quick restart.
func (tl *testLab) waitVersionReported(n int) {
	tl.t.Helper()
	tl.waitVersionReportedTo(n, n)
}

// waitVersionReportedTo asks the manager via, since a worker cannot inspect itself.
func (tl *testLab) waitVersionReportedTo(via, n int) {
	tl.t.Helper()
	want := tl.shoal(n, "info", "--format", "{{.ServerVersion}}") + " ready"

	tl.waitFor(30*time.Second, fmt.Sprintf("node%d has reported its version", n), func(context.Context) error {
		const format = "{{.Description.Engine.EngineVersion}} {{.Status.State}}"
		got, err := tl.tryShoal(via, "node", "inspect", "--format", format, tl.Host(n).Name)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}

		return err
	})
}
