package doctor

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	minCellWidth = 8
	cellPadding  = 2
	// minFoundWidth is the narrowest last column that is still wrapped.
	minFoundWidth = 30
)

// printReport prints a table. For a script, whose width is 0, a finding takes one line. On a terminal it is wrapped, and
// its remedy has a line of its own, from which it can be copied.
func printReport(w io.Writer, r *doctor.Report, width int) {
	checkWidth := minCellWidth
	for _, f := range r.Findings {
		checkWidth = max(checkWidth, len(f.Check)+cellPadding)
	}

	room := width - checkWidth - len(doctor.Failure) - cellPadding
	t := tabwriter.NewWriter(w, minCellWidth, 1, cellPadding, ' ', 0)
	fmt.Fprintln(t, "CHECK\tSTATUS\tFOUND")
	for _, f := range r.Findings {
		words := strings.Fields(daemon.Printable(f.Found)) // it may quote another node
		lines, separator := []string{strings.Join(words, " ")}, "; "
		if room >= minFoundWidth {
			lines, separator = wrap(words, room), "\n\t\t"
		}
		if f.Remedy != "" {
			lines = append(lines, "run: "+daemon.Printable(f.Remedy))
		}

		fmt.Fprintf(t, "%s\t%s\t%s\n", daemon.Printable(f.Check), f.Level, strings.Join(lines, separator))
	}

	_ = t.Flush() // w is a buffer
}

// wrap joins words into lines of at most width bytes, and breaks none of them.
func wrap(words []string, width int) (lines []string) {
	for _, word := range words {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}

	return lines
}
