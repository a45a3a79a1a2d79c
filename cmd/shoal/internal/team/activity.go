package team

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

type activityOptions struct {
	stack  string
	user   string
	since  string
	tail   int
	format string
}

func newActivityCommand(dockerCLI command.Cli) *cobra.Command {
	var o activityOptions
	cmd := &cobra.Command{
		Use:   "activity [OPTIONS]",
		Short: "Show the audit log of who changed what",
		Args:  cli.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return runActivity(cmd.Context(), dockerCLI, o) },
	}

	flags := cmd.Flags()
	flags.StringVar(&o.stack, "stack", "", "Show only changes to this `stack`")
	flags.StringVar(&o.user, "user", "", "Show only changes by this `person`")
	flags.StringVar(&o.since, "since", "", "Show changes since a `time`, such as 22:00 or 7d")
	flags.IntVarP(&o.tail, "tail", "n", 100, "Show this `number` of the newest changes")
	daemon.AddFormatFlag(cmd, &o.format)
	return cmd
}

func runActivity(ctx context.Context, dockerCLI command.Cli, o activityOptions) error {
	since, _, err := timespec.Range(o.since, "", time.Now())
	if err != nil {
		return err
	}
	if o.tail < 1 {
		return fmt.Errorf("invalid --tail %d: give 1 or more", o.tail)
	}

	path := shoalapi.PathActivity + "?" + url.Values{
		"stack": {o.stack},
		"who":   {o.user},
		"since": {since.Format(time.RFC3339Nano)},
		"limit": {strconv.Itoa(o.tail)},
	}.Encode()

	var entries []cluster.Audit
	body, err := daemon.GetJSON(ctx, dockerCLI, path, &entries)
	if err != nil {
		return err
	}
	if len(entries) == o.tail {
		fmt.Fprintf(dockerCLI.Err(), "Showing the newest %d; --tail shows more.\n", o.tail)
	}

	slices.Reverse(entries)
	printText := func(w io.Writer) { printActivity(w, entries) }
	return daemon.Print(dockerCLI, o.format, body, printText, entries...)
}

func printActivity(w io.Writer, entries []cluster.Audit) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "TIME\tWHO\tVIA\tCHANGE")
	for _, a := range entries {
		change := strings.TrimSpace(fmt.Sprint(a.Action, " ", a.Object, " ", a.Name))
		if a.Detail != "" {
			change += ": " + a.Detail
		}
		printRow(table, daemon.FormatTime(a.CreatedAt), a.Who, a.Via, change)
	}
	table.Flush()
}
