package restic

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync/atomic"
	"time"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/internal/lib/release"
)

const (
	// sparseVersion is the first restic that can restore a file with its holes.
	sparseVersion  = "0.15"
	versionTimeout = 30 * time.Second
)

// program is a restic that runs on this machine.
type program struct {
	path    string
	version string // such as "0.18.0"
	mock    Mock   // nil for a real program
}

// Mock does the work of a restic command without starting it. The text of its error counts as restic's message.
type Mock func(ctx context.Context, cmd *exec.Cmd) error

var mocked atomic.Pointer[program]

// UseMock replaces restic in this process until undo is called. A simulation needs that, because a real process does
// not run in virtual time.
func UseMock(m Mock) (undo func()) {
	mocked.Store(&program{path: string(release.Restic), version: sparseVersion, mock: m})
	return func() { mocked.Store(nil) }
}

// execute runs a command, and returns the end of its standard error.
func (p program) execute(ctx context.Context, cmd *exec.Cmd, background bool) (string, error) {
	if p.mock != nil {
		return "", p.mock(ctx, cmd)
	}
	return execute(cmd, background)
}

// ProgramError means that this machine has no restic that Shoal can use.
type ProgramError struct{ Cause error }

func (e *ProgramError) Error() string {
	return fmt.Sprintf("%v: on every node, install Shoal from a release, which has shoal-restic, "+
		"or install restic %s or later", e.Cause, release.MinRestic)
}

// findProgram returns the preferred restic or, if that cannot run, the host's. shoal-restic needs glibc 2.34.
func findProgram(preferred string) (program, error) {
	if p := mocked.Load(); p != nil {
		return *p, nil
	}

	p, err := probeProgram(preferred)
	if err != nil && preferred != string(release.Restic) {
		hosts, hostsErr := probeProgram(string(release.Restic))
		if hostsErr != nil {
			return program{}, fmt.Errorf("%w, and %w: install restic %s or later", err, hostsErr, release.MinRestic)
		}
		return hosts, nil
	}
	if err != nil {
		return program{}, &ProgramError{Cause: err}
	}

	return p, nil
}

// probeProgram asks a restic for its version, and refuses one that is too old.
func probeProgram(path string) (program, error) {
	ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
	defer cancel()

	out, err := exec.CommandContext(ctx, path, "version").Output()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return program{}, fmt.Errorf("%s is not installed", path)
	case err != nil:
		return program{}, fmt.Errorf("%s does not run (%w)", path, err)
	}

	p := program{path: path}
	if _, err := fmt.Sscanf(string(out), "restic %s", &p.version); err != nil {
		return program{}, fmt.Errorf("%s does not report its version", path)
	}
	if !p.isAtLeast(release.MinRestic) {
		return program{}, fmt.Errorf("%s %s is too old", path, p.version)
	}

	return p, nil
}

// isAtLeast reports whether p is of the given version, MAJOR.MINOR, or later.
func (p program) isAtLeast(version string) bool {
	return semver.Compare(semver.MajorMinor("v"+p.version), "v"+version) >= 0 // what is no version is the oldest
}
