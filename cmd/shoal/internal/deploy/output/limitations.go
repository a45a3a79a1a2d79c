package output

import (
	"cmp"
	"fmt"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const limitationsHeading = "Not guaranteed for this stack (see 'shoal docs deploy-rules'):"

// promiseNames has the manual's name of each promise.
var promiseNames = map[shoalapi.Promise]string{
	shoalapi.PromiseZeroDowntime: "zero downtime",
	shoalapi.PromiseRollback:     "automatic rollback",
	shoalapi.PromiseUndo:         "undo of data",
}

// PrintLimitations prints the promises that the stack does not get. After an outline it adds only what that could
// not know, as of a volume that only the image declares.
func (p *Printer) PrintLimitations(planned shoalapi.Submitted) {
	p.limitations = planned.Limitations
	if p.isDryRun {
		p.cli.NoteLimitations(planned.Limitations)
	}
	if !planned.ShowsLimitations {
		return
	}

	var entries []string
	for _, l := range planned.Limitations {
		if entry := formatLimitation(l); p.isNew(entry) {
			entries = append(entries, entry)
		}
	}

	if len(entries) > 0 {
		fmt.Fprintf(p.PlanOut(), "%s\n%s\n", limitationsHeading, strings.Join(entries, "\n"))
	}
}

// Limitations returns those of the last plan that was printed.
func (p *Printer) Limitations() []shoalapi.Limitation { return p.limitations }

func formatLimitation(l shoalapi.Limitation) string {
	var names []string
	for _, promise := range l.Promises {
		names = append(names, cmp.Or(promiseNames[promise], string(promise)))
	}

	line := daemon.Printable(strings.TrimSpace(text.List(names) + ": " + l.Cause + " " + l.Remedy))
	return text.Fill(strings.SplitAfter(line, " "), "  ", "    ")
}
