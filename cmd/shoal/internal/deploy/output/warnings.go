package output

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
func (p *Printer) Warnings() []string {
	p.warnings.mu.Lock()
	defer p.warnings.mu.Unlock()

	return slices.Clone(p.warnings.lines)
}

// OwnWarnings is [Printer.Warnings] without the findings of the swarm's plans.
func (p *Printer) OwnWarnings() []string {
	p.warnings.mu.Lock()
	defer p.warnings.mu.Unlock()

	isOfSwarm := func(line string) bool { return slices.Contains(p.warnings.ofSwarm, line) }
	return slices.DeleteFunc(slices.Clone(p.warnings.lines), isOfSwarm)
}

// PrintFindings prints the new findings of a plan as warnings. Notes and an operator's inputs have their own places.
func (p *Printer) PrintFindings(findings []shoalapi.PlanFinding) {
	for _, f := range findings {
		if f.Severity == shoalapi.SeverityNote || shoalapi.IsAcceptance(f.Remedy.Allow) {
			continue
		}

		p.warnings.mu.Lock()
		p.warnings.ofSwarm = append(p.warnings.ofSwarm, daemon.Printable(unwrapWarning(f.Text)))
		p.warnings.mu.Unlock()

		isNew := !slices.Contains(p.Warnings(), daemon.Printable(unwrapWarning(f.Text)))
		p.PrintWarnings([]string{f.Text})
		if isNew && f.Remedy.Action != "" && f.Remedy.Text != "" { // the console has a button in its place
			fmt.Fprintln(p.cli.Err(), progress.Wrap("  "+daemon.Printable(f.Remedy.Text), "  "))
		}
	}
}

// PrintWarnings prints those of the daemon's warnings that are new.
func (p *Printer) PrintWarnings(warnings []string) {
	for _, warning := range warnings {
		switch line := daemon.Printable(unwrapWarning(warning)); {
		case slices.Contains(p.Warnings(), line):
		case p.showsProgress:
			p.Warnf("%s", line)
		default:
			fmt.Fprintln(p.warnings, "WARNING:", line)
		}
	}
}
