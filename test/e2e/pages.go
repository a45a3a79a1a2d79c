package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

var assignment = regexp.MustCompile(`^(?:export )?([A-Z][A-Z0-9_]*)=(\$\(.*\)|"[^"]*"|\S*)$`)

const (
	commandTimeout = 2 * time.Minute
	retryTimeout   = 90 * time.Second
)

// PageSession is what a reader of a page keeps from one step to the next.
type PageSession struct {
	lab *lab.Lab
	Dir string
	Env []string
}

// NewPageSession returns a session for the commands of a page, with the built programs in its PATH.
func NewPageSession(t *testing.T, l *lab.Lab) *PageSession {
	t.Helper()
	bin := filepath.Join(l.Root, "bin")
	path := LaptopDir(l) + ":" + bin + ":" + filepath.Join(bin, "clients") + ":" + os.Getenv("PATH")
	env := append(os.Environ(), "PATH="+path, "DOCKER_CONFIG="+filepath.Join(l.Dir(), "client"), AllowUnoptimized)
	return &PageSession{lab: l, Dir: newPageDir(t, l.Root), Env: env}
}

// Follow takes one step, and returns an error if its outcome differs from the page.
func (s *PageSession) Follow(ctx context.Context, step PageStep) error {
	if step.File != "" {
		return s.WriteFile(step.File, step.Lines)
	}

	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if m := assignment.FindStringSubmatch(step.Command); m != nil {
		out, err := s.run(ctx, step.Host, "exec 2>/dev/null; value="+m[2]+`; printf %s "$value"`)
		s.Env = append(s.Env, m[1]+"="+out)
		return err
	}

	if !step.Retried {
		return s.try(ctx, step)
	}

	ctx, cancelRetries := context.WithTimeout(ctx, retryTimeout)
	defer cancelRetries()
	return lab.WaitPatiently(ctx, "it answers as the page says", func(ctx context.Context) error {
		return s.try(ctx, step)
	})
}

// try runs a step's command once and compares its output with the page.
func (s *PageSession) try(ctx context.Context, step PageStep) error {
	out, err := s.run(ctx, step.Host, step.Command)
	if err != nil {
		return err
	}

	const refusal = "refuses this change" // "…" must not hide it
	if strings.Contains(out, refusal) && !strings.Contains(strings.Join(step.Lines, " "), refusal) {
		return fmt.Errorf("the page does not show this refusal:\n%s", out)
	}
	return MatchOutput(step.Lines, out, step.AnyOrder)
}

// run returns what a command prints on a host.
func (s *PageSession) run(ctx context.Context, host int, command string) (string, error) {
	cmd := s.lab.Command(ctx, host, EnterMachine(s.lab, host, s.Dir, "sh", "-c", command)...)
	cmd.Dir = s.Dir
	cmd.Env = s.Env
	if host > 0 {
		cmd.Env = append(cmd.Env, "DOCKER_HOST=unix://"+s.lab.Host(host).Socket)
	}

	out, err := cmd.CombinedOutput()
	if _, exited := err.(*exec.ExitError); exited {
		err = nil // only the output counts; a page may show an error
	}

	return string(out), err
}

// WriteFile writes a file that a page shows into the session's directory.
func (s *PageSession) WriteFile(name string, lines []string) error {
	path := filepath.Join(s.Dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	// The name may be one of newPageDir's links into the repository.
	if err := os.RemoveAll(path); err != nil {
		return err
	}

	return os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// newPageDir returns a temporary working directory for a page, so that the files it writes stay out of the repository.
// The directory has links to the files that `make install` needs. It links no directory, which a page could write into.
func newPageDir(t *testing.T, root string) string {
	t.Helper()
	dir := t.TempDir()
	link := func(name string) {
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	link("LICENSE")
	link("Makefile")
	for _, sub := range []string{"bin", "cmd", "dist", "dist/licenses"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			t.Fatal(err)
		}

		entries, err := os.ReadDir(filepath.Join(root, sub))
		if err != nil {
			t.Fatal(err)
		}

		for _, e := range entries {
			if !e.IsDir() {
				link(filepath.Join(sub, e.Name()))
			} else if err := os.Mkdir(filepath.Join(dir, sub, e.Name()), 0o755); err != nil {
				t.Fatal(err)
			}
		}
	}

	return dir
}

// EnterMachine wraps a command line to run in dir inside a cloud machine's mount namespace. For other hosts it
// returns args unchanged.
func EnterMachine(l *lab.Lab, host int, dir string, args ...string) []string {
	if host == 0 {
		return args
	}

	pid, err := l.DaemonPID(host)
	if _, statErr := os.Stat(MachineScriptPath(l.Host(host))); statErr != nil || err != nil {
		return args
	}

	path := os.Getenv("PATH")
	enter := []string{"nsenter", fmt.Sprintf("--target=%d", pid), "--mount", "--wd=" + dir,
		"env", "PATH=" + path, "DOCKER_HOST=unix:///run/shoal.sock"}
	return append(enter, args...)
}
