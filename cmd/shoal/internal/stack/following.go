package stack

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newFollowingCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := managerCommand(&cobra.Command{
		Use:   "following [OPTIONS] [STACK]",
		Short: "List the stacks that deploy from Git, or describe one",
		Args:  cli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				var f shoalapi.Following
				body, err := daemon.GetJSON(cmd.Context(), dockerCLI, shoalapi.PathFollow.For(args[0]), &f)
				if err != nil {
					return err
				}

				// Without the stack, the output only lacks one line.
				stack, _ := observe.Inspect(cmd.Context(), dockerCLI, f.Stack)
				return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
					printFollowing(w, f, stack)
					printAttempts(w, f)
				}, f)
			}

			return daemon.PrintList(cmd.Context(), dockerCLI, shoalapi.PathFollows, format, printFollowings)
		},
	})
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printFollowings(w io.Writer, all []shoalapi.Following) {
	table := daemon.NewTable(w, 0, "STACK", "COMMIT", "STATE", "REPOSITORY")
	for _, f := range all {
		commit := cmp.Or(f.Status.Tried.Commit.ShortID(), "-")
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", f.Stack, commit, stateOf(f), daemon.Printable(f.Spec.Source()))
	}
	table.Flush()
}

func stateOf(f shoalapi.Following) string {
	switch {
	case f.Stopped != "":
		return "stopped"
	case f.Paused != "":
		return "paused"
	case f.Status.Unreachable != "":
		return "unreachable"
	}
	return cmp.Or(string(f.Status.Tried.State), "waiting")
}

func printFollowing(w io.Writer, f shoalapi.Following, stack shoalapi.Stack) {
	const indent = "             "
	row := func(name, value string) {
		if value != "" {
			line := fmt.Sprintf("%-*s%s", len(indent), name+":", daemon.Printable(value))
			fmt.Fprintln(w, progress.Wrap(line, indent))
		}
	}

	role := "operator:" + f.Stack
	if f.PreviewOf != "" {
		role = "previewer:" + f.PreviewOf
	}
	if f.Spec.Unfenced {
		role = "admin (unfenced)"
	}

	row("Repository", f.Spec.Source())
	row("Files", strings.Join(f.Spec.Files, ", "))
	row("Env files", strings.Join(f.Spec.EnvFiles, ", "))
	row("Profiles", strings.Join(f.Spec.Profiles, ", "))
	row("Allows", strings.Join(f.Spec.Allow, ", "))
	row("Previews", f.Spec.Previews)
	row("No preview", f.Status.Skipped)
	row("Secret", f.Spec.Secret)
	if f.DeployKey != "" { // on one line, to be copied
		fmt.Fprintln(w, "Deploy key: ", daemon.Printable(f.DeployKey))
	}
	row("Host key", f.Status.HostKey)
	row("Webhook", cmp.Or(describeHook(f), "none without --hook-secret; Shoal checks every minute"))
	row("Reports to", string(f.Spec.Report))
	row("Not posted", f.Status.ReportError)
	row("Deploys as", role+", set up by "+f.Owner)
	row("Stopped", f.Stopped)
	row("Paused", f.Paused)
	if f.Status.Unreachable != "" {
		row("Unreachable", "for "+ageOf(f.Status.UnreachableSince)+": "+f.Status.Unreachable)
	}

	tried, changed := f.Status.Tried, f.Status.Changed
	if tried.State == "" {
		row("Commit", "none yet")
		return
	}

	row("Commit", describeCommit(tried.Commit))
	if tried.State.Ended() && tried.State == changed.State && tried.At.Equal(changed.At) && tried != changed {
		row("Same as", describeCommit(changed.Commit))
	}
	row("State", string(tried.State)+", "+ageOf(tried.At)+" ago")
	printLines(w, "  ", tried.Details+tried.Error)
	if tried.Details == "" { // the details already include the warnings
		for warning := range strings.Lines(tried.Warnings) {
			row("Warning", strings.TrimSpace(warning))
		}
	}

	latest := deployed.Latest(stack)
	if !strings.HasPrefix(latest.Origin, "tag ") && changed.State.Ended() && latest.CreatedAt.After(changed.At) {
		row("Since then", fmt.Sprintf("revision %d, by hand; it holds until a commit changes the stack, "+
			"or 'shoal stack sync %s'", latest.Number, f.Stack))
	}
}

func describeHook(f shoalapi.Following) string {
	if f.Hook == "" && f.Spec.HookSecret != "" {
		return "not served until an admin runs 'shoal console serve'"
	}
	return daemon.Printable(f.Hook)
}

func describeCommit(c cluster.Commit) string { return strings.TrimSpace(c.ShortID() + " " + c.Subject) }

func ageOf(t time.Time) string { return strings.ToLower(units.HumanDuration(time.Since(t))) }

// printLines prints text from a repository or its builds, which must not drive the terminal.
func printLines(w io.Writer, indent, lines string) {
	for line := range strings.Lines(lines) {
		fmt.Fprintln(w, indent+daemon.Printable(strings.TrimRight(line, "\r\n")))
	}
}
