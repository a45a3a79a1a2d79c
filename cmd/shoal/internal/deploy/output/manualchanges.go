package output

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// DescribeManualChange returns a line such as "web: 3 replicas (anna, 5 minutes ago)".
func DescribeManualChange(stack string, c shoalapi.HandChange, now time.Time) string {
	what := c.Setting
	switch {
	case c.Kind == shoalapi.DriftStopped, c.Kind == shoalapi.DriftAdded, c.Kind == shoalapi.DriftRemoved:
		what = string(c.Kind)
	case c.Kind == shoalapi.DriftReplicas:
		what = text.Count(int(c.Replicas), "replica")
	case c.Image != "":
		what = "image " + c.Image
	case len(c.Names) > 0:
		what += "[" + text.ListSome(c.Names, MaxListedVariables) + "]"
	}

	line := strings.TrimPrefix(c.Service, stack+"_") + ": " + what
	if c.Who != "" {
		line += fmt.Sprintf(" (%s, %s ago)", c.Who, strings.ToLower(units.HumanDuration(now.Sub(c.At))))
	}
	return daemon.Printable(line)
}

// ListManualChanges prints manual changes below a heading, if there are any.
func ListManualChanges(w io.Writer, heading, stack string, changes []shoalapi.HandChange) {
	if len(changes) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, c := range changes {
		fmt.Fprintln(w, progress.Wrap("  "+DescribeManualChange(stack, c, time.Now()), "    "))
	}
}

// PrintManualChanges prints what a submission does with the manual changes. It repeats nothing that a plan has shown.
func (p *Printer) PrintManualChanges(stack string, changes []shoalapi.HandChange) {
	var kept, undone []shoalapi.HandChange
	for _, c := range changes {
		key := fmt.Sprint(c.Service, c.Kind, c.Setting, c.Names, c.Replicas, c.Image, c.IsKept)
		switch {
		case !p.isNew(key):
		case c.IsKept:
			kept = append(kept, c)
		default:
			undone = append(undone, c)
		}
	}

	ListManualChanges(p.PlanOut(), "Changes by hand that stay:", stack, kept)
	ListManualChanges(p.PlanOut(), "Changes by hand that are undone:", stack, undone)
}
