package deploy

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
)

// warningLog passes warnings on, and keeps them for the revision. Each write is one warning.
type warningLog struct {
	w     io.Writer
	wraps bool

	mu    sync.Mutex
	lines []string
}

// Write implements [io.Writer].
func (l *warningLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if line := unwrapWarning(string(p)); line != "" {
		l.lines = append(l.lines, line)
	}
	if line := strings.TrimSuffix(string(p), "\n"); l.wraps && !strings.Contains(line, "\n") {
		_, err := fmt.Fprintln(l.w, progress.Wrap(line, "  "))
		return len(p), err
	}
	return l.w.Write(p)
}

func unwrapWarning(warning string) string {
	return strings.TrimPrefix(strings.Join(strings.Fields(warning), " "), "WARNING: ")
}

// Warnings returns those that the client and the swarm have given so far, each as one line.
func (d *Deployment) Warnings() []string {
	d.warnings.mu.Lock()
	defer d.warnings.mu.Unlock()

	return slices.Clone(d.warnings.lines)
}

// printWarnings prints those of the daemon's warnings that are new.
func (d *Deployment) printWarnings(warnings []string) {
	for _, warning := range warnings {
		switch line := daemon.Printable(unwrapWarning(warning)); {
		case slices.Contains(d.Warnings(), line):
		case d.opts.ShowsProgress:
			d.progress.Warnf("%s", line)
		default:
			fmt.Fprintln(d.warnings, "WARNING:", line)
		}
	}
}
