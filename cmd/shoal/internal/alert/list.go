package alert

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

func (c commands) newAlertList() *cobra.Command {
	var all bool
	cmd := newList("List alerts and their causes", func(ctx context.Context, format string) error {
		var list cluster.AlertList
		body, err := daemon.GetJSON(ctx, c.Cli, fmt.Sprint(shoalapi.PathAlerts, "?all=", all), &list)
		if err != nil {
			return err
		}

		for _, warning := range list.Warnings {
			fmt.Fprintln(c.Err(), "WARNING:", warning)
		}
		return daemon.Print(c.Cli, format, body, func(w io.Writer) { printAlerts(w, &list) }, list.Alerts...)
	})

	cmd.Flags().BoolVarP(&all, "all", "a", false, "Also list cleared alerts")
	return cmd
}

// printAlerts prints a table. Causes follow below it, where they have room.
func printAlerts(w io.Writer, list *cluster.AlertList) {
	var causes []string
	table := daemon.NewTable(w, 0, "STATE", "SINCE", "RULE", "WHAT")
	for _, a := range list.Alerts {
		what := a.What
		if a.Cleared() {
			what += " (for " + timespec.Approximate(a.EndedAt.Sub(a.Since)) + ")"
		} else if cause := a.Subject.Name + ": " + a.Why; a.Why != "" && !slices.Contains(causes, cause) {
			causes = append(causes, cause)
		}

		age := timespec.Approximate(list.Now.Sub(a.Since))
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", describeState(a), age, a.Rule, what)
	}

	table.Flush()
	printNotes(w, causes)
}

func printNotes(w io.Writer, notes []string) {
	if len(notes) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(notes, "\n"))
	}
}

func describeState(a cluster.AlertStatus) string {
	switch {
	case a.Cleared():
		return "cleared"
	case !a.EndedAt.IsZero():
		return "clearing"
	case a.SilencedBy != "":
		return "silenced"
	case a.Firing():
		return string(a.Level)
	}
	return "pending"
}
