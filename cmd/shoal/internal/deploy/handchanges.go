package deploy

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// describeHandChange returns a line such as "web: 3 replicas (anna, 5 minutes ago)".
func describeHandChange(stack string, c shoalapi.HandChange, now time.Time) string {
	what := c.Setting
	switch {
	case c.Kind == shoalapi.HandStopped, c.Kind == shoalapi.HandAdded, c.Kind == shoalapi.HandRemoved:
		what = string(c.Kind)
	case c.Kind == shoalapi.HandReplicas:
		what = text.Count(int(c.Replicas), "replica")
	case c.Image != "":
		what = "image " + c.Image
	case len(c.Names) > 0:
		what += "[" + text.ListSome(c.Names, maxListedVariables) + "]"
	}

	line := strings.TrimPrefix(c.Service, stack+"_") + ": " + what
	if c.Who != "" {
		line += fmt.Sprintf(" (%s, %s ago)", c.Who, strings.ToLower(units.HumanDuration(now.Sub(c.At))))
	}
	return daemon.Printable(line)
}

// printHandChanges prints changes by hand below a heading, if there are any.
func printHandChanges(w io.Writer, heading, stack string, changes []shoalapi.HandChange) {
	if len(changes) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, c := range changes {
		fmt.Fprintln(w, progress.Wrap("  "+describeHandChange(stack, c, time.Now()), "    "))
	}
}

// planOutput returns where the parts of a plan go that are no changes of records.
func (d *Deployment) planOutput() io.Writer {
	switch {
	case d.onlyCompares, d.opts.IsQuiet:
		return io.Discard
	case d.isDryRun: // its standard output has only the changes, which may be JSON
		return d.cli.Cli.Err()
	}
	return d.cli.Out()
}

// showHandChanges prints what a submission does with the changes by hand. It repeats nothing that a plan has shown.
func (d *Deployment) showHandChanges(changes []shoalapi.HandChange) {
	var kept, undone []shoalapi.HandChange
	for _, c := range changes {
		key := fmt.Sprint(c.Service, c.Kind, c.Setting, c.Names, c.Replicas, c.Image, c.IsKept)
		switch {
		case slices.Contains(d.shownHandChanges, key):
		case c.IsKept:
			kept = append(kept, c)
		default:
			undone = append(undone, c)
		}
		d.shownHandChanges = append(d.shownHandChanges, key)
	}

	printHandChanges(d.planOutput(), "Changes by hand that stay:", d.opts.Stack, kept)
	printHandChanges(d.planOutput(), "Changes by hand that are undone:", d.opts.Stack, undone)
}

// DescribeHandChanges returns a sentence for each change by hand that the submission keeps or undoes.
func (d *Deployment) DescribeHandChanges() (lines []string) {
	for _, c := range d.submitted.ChangesByHand {
		verb := "undoes"
		if c.IsKept {
			verb = "keeps"
		}
		lines = append(lines, "this "+verb+" a change by hand to "+describeHandChange(d.opts.Stack, c, time.Now()))
	}
	return lines
}

// showEarlierVariables names the variables that a change of others also deploys, because they were stored without a
// deploy. use is that of the live revision.
func (d *Deployment) showEarlierVariables(stored cluster.VariableSet, use cluster.VariableUse) {
	change := d.redeploy.change

	var names []string
	for _, id := range stored.ChangedSince(use) {
		meant, _ := stored.Resolve(change.File, id.Name) // Apply has resolved the changed ones before
		if meant != id || !slices.Contains(change.Names(), id.Name) {
			names = append(names, id.String())
		}
	}

	if len(names) > 0 {
		line := "Also deploying what was stored earlier for " + text.ListSome(names, maxListedVariables) + "."
		fmt.Fprintln(d.planOutput(), progress.Wrap(line, "  "))
	}
}
