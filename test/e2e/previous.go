package e2e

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

// FindPrevious returns the folder with the programs of the release before, or skips the test.
func FindPrevious(t *testing.T) string {
	t.Helper()
	clone := os.Getenv(previousEnv)
	if clone == "" {
		t.Skip("make test-long runs this")
	}
	return filepath.Join(clone, "bin")
}

// MixedSwarm is a lab whose daemons and clients are of two releases.
type MixedSwarm struct {
	*TestLab
	Old, Current string // the folders with each release's programs
}

// NewPreviousLab returns hosts that run the release before, whose client the lab uses until UseClient.
func NewPreviousLab(t *testing.T, o lab.Options) MixedSwarm {
	old := FindPrevious(t)
	tl := OpenLab(t)
	m := MixedSwarm{tl, old, filepath.Join(tl.Root, "bin")}

	tl.Shoald = filepath.Join(old, "shoald")
	m.UseClient(old)
	tl.Check(tl.Up(t.Context(), o))
	return m
}

// UseClient makes later commands run the client in the folder programs.
func (m MixedSwarm) UseClient(programs string) { m.Client = filepath.Join(programs, "shoal") }

// Upgrade gives host n today's daemon, and the lab today's client.
func (m MixedSwarm) Upgrade(n int) {
	m.T.Helper()
	m.Check(m.ReplaceDaemon(n, filepath.Join(m.Current, "shoald")))
	m.UseClient(m.Current)
	m.WaitVersionReported(n)
}

// TryClient runs one release's client without a time limit. It logs and returns all that the client has printed.
func (m MixedSwarm) TryClient(programs string, via int, args ...string) (string, error) {
	m.T.Helper()
	client := []string{"env", "DOCKER_HOST=unix://" + m.Host(via).Socket, filepath.Join(programs, "shoal")}
	cmd := m.Command(m.T.Context(), via, slices.Concat(client, args)...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+m.T.TempDir())

	began := time.Now()
	out, err := cmd.CombinedOutput()
	m.T.Logf("node%d$ %s/shoal %s (%.1f s)\n%s", via, programs, strings.Join(args, " "), time.Since(began).Seconds(),
		out)
	return string(out), err
}

// RunLogged is TryClient through host 1.
func (m MixedSwarm) RunLogged(programs string, args ...string) (string, error) {
	m.T.Helper()
	return m.TryClient(programs, 1, args...)
}

// RunClient is TryClient for a command that must succeed.
func (m MixedSwarm) RunClient(programs string, via int, args ...string) string {
	m.T.Helper()
	out, err := m.TryClient(programs, via, args...)
	m.Check(err)
	return out
}

// WantClientRefused is TryClient for a command that must fail with the given advice.
func (m MixedSwarm) WantClientRefused(programs string, via int, advice string, args ...string) {
	m.T.Helper()
	out, err := m.TryClient(programs, via, args...)
	if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), advice) {
		m.T.Errorf("shoal %s: got the error %v, want a refusal with %q", strings.Join(args, " "), err, advice)
	}
}

// ReplaceDaemon stops a host's daemon and starts another binary, as in an upgrade. The host stays up.
func (tl *TestLab) ReplaceDaemon(n int, daemon string) error {
	tl.T.Helper()
	pid, err := tl.DaemonPID(n)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}

	tl.WaitFor(20*time.Second, fmt.Sprintf("the daemon of node%d ends", n), func(context.Context) error {
		if now, err := tl.DaemonPID(n); err == nil && now == pid {
			return fmt.Errorf("it runs")
		}

		return nil
	})
	if err := os.WriteFile(filepath.Join(tl.Host(n).Dir, "daemon"), []byte(daemon), 0o644); err != nil {
		return err
	}

	return tl.Start(tl.T.Context(), n)
}

// WaitVersionReported waits until the record of host n has the version that it now runs. Its status does not tell:
// it stays Ready through a quick restart.
func (tl *TestLab) WaitVersionReported(n int) {
	tl.T.Helper()
	tl.WaitVersionReportedTo(n, n)
}

// WaitVersionReportedTo asks the manager via, since a worker cannot inspect itself.
func (tl *TestLab) WaitVersionReportedTo(via, n int) {
	tl.T.Helper()
	want := tl.CLI(n, "info", "--format", "{{.ServerVersion}}") + " ready"

	tl.WaitFor(30*time.Second, fmt.Sprintf("node%d has reported its version", n), func(context.Context) error {
		const format = "{{.Description.Engine.EngineVersion}} {{.Status.State}}"
		got, err := tl.TryCLI(via, "node", "inspect", "--format", format, tl.Host(n).Name)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}

		return err
	})
}
