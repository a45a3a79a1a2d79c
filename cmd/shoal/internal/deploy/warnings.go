package deploy

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// warningLog passes warnings on, and keeps them for the revision. Each write is one warning.
type warningLog struct {
	w     io.Writer
	wraps bool

	mu    sync.Mutex
	lines []string
	// ofSwarm has those of the lines that are findings of a plan.
	ofSwarm []string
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

// OwnWarnings is [Deployment.Warnings] without the findings of the swarm's plans.
func (d *Deployment) OwnWarnings() []string {
	d.warnings.mu.Lock()
	defer d.warnings.mu.Unlock()

	isOfSwarm := func(line string) bool { return slices.Contains(d.warnings.ofSwarm, line) }
	return slices.DeleteFunc(slices.Clone(d.warnings.lines), isOfSwarm)
}

// printFindings prints the new findings of a plan as warnings. Notes and an operator's inputs have their own places.
func (d *Deployment) printFindings(findings []shoalapi.PlanFinding) {
	for _, f := range findings {
		if f.Severity == shoalapi.SeverityNote || shoalapi.IsAcceptance(f.Remedy.Allow) {
			continue
		}

		d.warnings.mu.Lock()
		d.warnings.ofSwarm = append(d.warnings.ofSwarm, daemon.Printable(unwrapWarning(f.Text)))
		d.warnings.mu.Unlock()
		d.printWarnings([]string{f.Text})
	}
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
