package stack

import (
	"context"
	"fmt"
	"net/http"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const maxRemindersSize = 1 << 20

// printReminders prints the maintenance that is due. Only admins get reminders, and a daemon before 0.5 has none.
func printReminders(ctx context.Context, dockerCLI command.Cli) {
	var due []cluster.Reminder
	_, err := daemon.DoJSON(ctx, dockerCLI, http.MethodGet, shoalapi.PathReminders, maxRemindersSize, &due)
	if err != nil || len(due) == 0 {
		return
	}

	out := dockerCLI.Out()
	fmt.Fprintln(out, "\nReminders:")
	for i, r := range due {
		fmt.Fprintln(out, progress.Wrap("  - "+daemon.Printable(r.Text), "    "))

		sharesNextCommand := i+1 < len(due) && due[i+1].Command == r.Command
		if !sharesNextCommand {
			fmt.Fprintln(out, "    run:", daemon.Printable(r.Command))
		}
	}
}
