package stack

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
)

// addJSONFormat adds --format to a command that fills in report when [wantsJSON]. The report is printed however the
// command ends, so that a script can always parse its standard output.
func addJSONFormat(cmd *cobra.Command, dockerCLI command.Cli, report *observe.Report) {
	format := cmd.Flags().String("format", "", `With "json", print the result as JSON and other output to stderr`)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *format == "" {
			return run(cmd, args)
		}
		if !wantsJSON(cmd) {
			return fmt.Errorf("invalid option %s for flag --format: it takes json", *format)
		}
		for _, name := range []string{"dry-run", "watch", "rehearse"} {
			if isSet(cmd.Flags(), name) {
				return fmt.Errorf("--format json reports on one deployed revision: leave out --%s", name)
			}
		}

		err := run(cmd, args)
		report.OK = err == nil
		if err != nil {
			report.Error = err.Error()
		}
		if report.Services == nil { // a script expects no null
			report.Services = []observe.ServiceReport{}
		}

		printErr := json.NewEncoder(dockerCLI.Out()).Encode(report)
		return cmp.Or(err, printErr)
	}
}

func wantsJSON(cmd *cobra.Command) bool {
	format, _ := cmd.Flags().GetString("format")
	return format == "json"
}

// stderrCli prints everything to standard error.
type stderrCli struct{ command.Cli }

func (c stderrCli) Out() *streams.Out { return c.Err() }
