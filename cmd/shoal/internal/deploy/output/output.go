// Package output prints the plan and the warnings of a deploy. A deploy may be planned several times before it is
// submitted, so a [Printer] leaves out the lines that it has already printed.
package output

import (
	"fmt"
	"io"
	"strings"

	"github.com/docker/cli/cli/streams"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// MaxListedVariables is how many names a message lists.
const MaxListedVariables = 10

// Printer is the output of one deploy.
type Printer struct {
	*progress.Printer
	cli *dryrun.Cli

	showsProgress, isQuiet, isDryRun bool

	warnings    *warningLog
	printed     map[string]bool // see isNew
	limitations []shoalapi.Limitation
}

// New returns a printer to cli's streams, which hides the values of [dryrun.Cli.MaskLogs]. With showsProgress it prints
// a plan in place of Docker's lines, and isQuiet drops both.
func New(cli *dryrun.Cli, showsProgress, isQuiet bool) *Printer {
	cli.BeginMasking() // before the streams are taken
	out, warnings := cli.Out(), &warningLog{w: cli.Err(), wraps: showsProgress}
	if isQuiet {
		out = streams.NewOut(io.Discard)
	}

	return &Printer{
		Printer:       progress.New(out, warnings),
		cli:           cli,
		showsProgress: showsProgress,
		isQuiet:       isQuiet,
		isDryRun:      cli.InDryRun(),
		warnings:      warnings,
		printed:       map[string]bool{},
	}
}

// Err returns the standard error stream. Each write counts as one warning.
func (p *Printer) Err() io.Writer { return p.warnings }

// PlanOut returns where the parts of a plan go that are no changes of records.
func (p *Printer) PlanOut() io.Writer {
	switch {
	case p.isQuiet:
		return io.Discard
	case p.isDryRun: // its standard output has only the changes, which may be JSON
		return p.cli.Cli.Err()
	}
	return p.cli.Out()
}

// isNew reports true at the first call for a key.
func (p *Printer) isNew(key string) bool {
	wasPrinted := p.printed[key]
	p.printed[key] = true
	return !wasPrinted
}

// PrintNotes ends a plan with the swarm's sentences on the data, and with the checkpoints that the deploy deletes.
// It leaves those out if an earlier plan of the command has had such lines. The stack's limitations follow.
func (p *Printer) PrintNotes(planned shoalapi.Submitted) {
	defer p.PrintLimitations(planned)

	var lines []string
	for _, note := range shoalapi.FilterFindings(planned.Findings, shoalapi.SeverityNote) {
		lines = append(lines, note.Text)
	}
	for _, revision := range planned.EvictedCheckpoints {
		lines = append(lines, fmt.Sprintf("The checkpoint of revision %d makes room for the new one.", revision))
	}
	if len(planned.Unprotected) > 0 {
		lines = append(lines, fmt.Sprintf("To be able to undo a migration, label %s with %s=24h.",
			text.ListSome(planned.Unprotected, 3), cluster.LabelCheckpoint))
	}

	if len(lines) == 0 || !p.isNew("notes") {
		return
	}
	for _, line := range lines {
		fmt.Fprintln(p.PlanOut(), progress.Wrap(daemon.Printable(line), "  "))
	}
}

// PrintTarget prints the revision to which a rollback returns, once.
func (p *Printer) PrintTarget(planned shoalapi.Submitted) {
	if planned.RolledBackTo > 0 && p.isNew("target") {
		fmt.Fprintln(p.cli.Out(), "Rolling back to revision", planned.RolledBackTo)
	}
}

// PrintStages prints the order of a rollout, if it has one.
func PrintStages(w io.Writer, stages []shoalapi.Stage) {
	if len(stages) < 2 {
		return
	}

	for i, stage := range stages {
		title := string(stage.Name)
		if stage.Name == cluster.StageHooks {
			title = "hooks and migrations"
		}

		line := fmt.Sprintf("Stage %d, %s: %s", i+1, title, strings.Join(stage.Services, ", "))
		fmt.Fprintln(w, progress.Wrap(line, "    "))
	}
}

// WrapError returns err with its message broken into lines of 80 columns.
func WrapError(err error) error { return wrappedError{err} }

type wrappedError struct{ error }

func (e wrappedError) Unwrap() error { return e.error }

func (e wrappedError) Error() string {
	lines := strings.Split(e.error.Error(), "\n")
	for i, line := range lines {
		lines[i] = progress.Wrap(line, "  ")
	}
	return strings.Join(lines, "\n")
}
