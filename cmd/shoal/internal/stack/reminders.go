package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// printAdvice prints the maintenance that is due, and what the user could set up. That stays the same for months, and
// so takes one line unless isInFull.
func printAdvice(ctx context.Context, dockerCLI command.Cli, stack string, survey *observe.Status, isInFull bool) {
	out := dockerCLI.Out()
	if survey.IsProtected {
		fmt.Fprintf(out, "\nStack %s is protected.\n", stack)
	}

	// Only admins get reminders.
	var all []cluster.Reminder
	_, _ = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathReminders, &all)

	due := slices.DeleteFunc(slices.Clone(all), isAboutSetup)
	setup := slices.DeleteFunc(all, func(r cluster.Reminder) bool { return !isAboutSetup(r) })
	fmt.Fprint(out, describeReminders("Reminders", due))

	var topics []string
	for _, advice := range []struct{ topic, text string }{
		{"protection", survey.OfferProtection()},
		{"alerts", describeReminders("Alerts", setup)},
		{"backups", volume.PointToBackups(ctx, dockerCLI)},
	} {
		switch {
		case isInFull:
			fmt.Fprint(out, advice.text)
		case advice.text != "":
			topics = append(topics, advice.topic)
		}
	}

	if len(topics) > 0 {
		fmt.Fprintf(out, "\nFor advice on %s, add --advice.\n", text.List(topics))
	}
}

// isAboutSetup reports whether a reminder is of a receiver that was never set up.
func isAboutSetup(r cluster.Reminder) bool { return r.Command == shoalapi.AlertsGuide }

func describeReminders(heading string, all []cluster.Reminder) string {
	if len(all) == 0 {
		return ""
	}

	var out strings.Builder
	fmt.Fprintf(&out, "\n%s:\n", heading)
	for i, r := range all {
		fmt.Fprintln(&out, progress.Wrap("  - "+daemon.Printable(r.Text), "    "))

		sharesNextCommand := i+1 < len(all) && all[i+1].Command == r.Command
		if !sharesNextCommand {
			fmt.Fprintln(&out, "    run:", daemon.Printable(r.Command))
		}
	}
	return out.String()
}
