package stack

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// printTimeline prints a stack's revisions as a table, newest first, with its restore points between the rows.
func printTimeline(out io.Writer, stack shoalapi.Stack, now time.Time) error {
	header, rows := formatRevisions(stack.Revisions, now)
	lines := []string{header}
	for _, e := range slices.Backward(stack.Timeline) {
		switch row := rows[e.Revision]; {
		case e.Kind != shoalapi.TimelineRevision:
			lines = append(lines, describeRestorePoint(e, now))
		case e.Summary == "":
			lines = append(lines, row)
		case text.Fits(row + "   (" + e.Summary + ")"):
			lines = append(lines, row+"   ("+daemon.Printable(e.Summary)+")")
		default:
			lines = append(lines, row, "           ("+daemon.Printable(e.Summary)+")")
		}
	}

	_, err := fmt.Fprintln(out, strings.Join(lines, "\n"))
	return err
}

// formatRevisions returns the header of the table of revisions, and its rows by their numbers.
func formatRevisions(all []shoalapi.StackRevision, now time.Time) (header string, rows map[int]string) {
	var table strings.Builder
	w := daemon.NewTable(&table, 10)
	fmt.Fprint(w, "REVISION\tCREATED\tSERVICES\tFILES")
	hasCommits := slices.ContainsFunc(all, func(r shoalapi.StackRevision) bool { return r.Commit != nil })
	if hasCommits {
		fmt.Fprint(w, "\tCOMMIT")
	}

	for _, r := range all {
		fmt.Fprintf(w, "\n%d\t%s ago\t%d\t%d", r.Number, units.HumanDuration(now.Sub(r.CreatedAt)), r.Services, r.Files)

		separator, note := "   ", describeState(r.Outcome)
		if hasCommits {
			commit := cmp.Or(r.Commit, &cluster.Commit{ID: "-"})
			fmt.Fprint(w, "\t", daemon.Printable(commit.ShortID()))
			separator, note = " ", cmp.Or(note, shortenSubject(commit.Subject))
		}
		if note != "" {
			fmt.Fprint(w, separator, note)
		}
	}
	_ = w.Flush() // it writes to memory

	lines, rows := strings.Split(table.String(), "\n"), map[int]string{}
	for i, r := range all {
		rows[r.Number] = lines[i+1]
	}
	return lines[0], rows
}

// describeState returns the note on a revision that was not live, or is on its way.
func describeState(o cluster.Outcome) string {
	switch {
	case o.State == cluster.RevisionRolling && o.Reason == "": // the line below the table says so
		return ""
	case o.State != "" && !o.State.HasEnded():
		return "(" + string(o.State) + ")"
	case o.State == cluster.RevisionFailed && o.WasLive:
		return "(failed)"
	case o.WasLive, o.WasWritten:
		return ""
	}
	return "(did not go live)"
}

// shortenSubject cuts a commit's subject to what fits into a line of the history.
func shortenSubject(subject string) string {
	const width = 18
	letters := []rune(daemon.Printable(subject))
	if len(letters) > width {
		letters = append(letters[:width-1], '…')
	}
	return string(letters)
}

// describeRestorePoint returns the indented lines for an entry that is no revision.
func describeRestorePoint(e shoalapi.TimelineEntry, now time.Time) string {
	line := e.Name
	if !e.At.IsZero() {
		line += " at " + deploy.FormatMoment(e.At, now)
	}
	line += ": " + e.Summary

	var size int64
	var names []string
	for _, v := range e.Volumes {
		size, names = size+v.Size, append(names, v.Name)
	}
	if size > 0 {
		line += " (" + text.Size(size) + ")"
	}

	switch {
	case e.Reason != "":
		line += ": " + e.Reason
	case !e.EndsAt.IsZero():
		line += ", expires in " + strings.ToLower(units.HumanDuration(e.EndsAt.Sub(now)))
	case e.Kind == shoalapi.TimelineSetAside && len(names) > 1: // list the volumes, because each uses disk space
		line += ", with " + text.ListSome(names[1:], 3)
	}
	return text.Fill(strings.SplitAfter(daemon.Printable(line), " "), "  ", "    ")
}

// printWaysBack prints the commands that restore an entry of a stack's timeline, if it has any restore point.
func printWaysBack(w io.Writer, name string, stack shoalapi.Stack) {
	const rollback = "shoal stack rollback --with-data"

	var step, named, backups string
	for _, e := range stack.Timeline {
		switch e.Kind {
		case shoalapi.TimelineRevision, shoalapi.TimelineDeletedCheckpoint:
			continue
		case shoalapi.TimelineBackup:
			backups = fmt.Sprintf("To restore an earlier backup:\n  shoal stack restore --at TIME %s\n", name)
		}

		named = fmt.Sprintf("To restore an indented entry, with its code if Shoal still has that:\n"+
			"  %s --to NAME %s\n", rollback, name)
		if e.IsChosen {
			step = fmt.Sprintf("To go back one step, to %s:\n  %s %s\n", daemon.Printable(e.Name), rollback, name)
		}
	}

	if named != "" {
		fmt.Fprint(w, "\n", step, named, backups)
	}
}
