package stack

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// addAllStacksFlag lets `env ls` list the stacks that have variables, which needs no project.
func addAllStacksFlag(ls *cobra.Command, dockerCLI *dryrun.Cli) {
	listVariables := ls.RunE
	all := ls.Flags().Bool("all-stacks", false, "List the stacks that have stored variables, also removed ones")
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if !*all {
			return listVariables(cmd, args)
		}
		for _, name := range []string{"project-name", "file", "for", "previews"} {
			if cmd.Flags().Changed(name) {
				return errors.New("--all-stacks lists every stack: leave out --" + name)
			}
		}
		return listVariableSets(cmd, dockerCLI)
	}
}

func listVariableSets(cmd *cobra.Command, dockerCLI *dryrun.Cli) error {
	var sets []shoalapi.VariableSetSummary
	path := string(shoalapi.PathVariableSets)
	body, err := daemon.GetJSON(cmd.Context(), dockerCLI, path, &sets)
	if err != nil {
		return daemon.WithoutPreamble(err)
	}

	format, _ := cmd.Flags().GetString("format")
	return daemon.Print(dockerCLI, format, body, func(out io.Writer) {
		w := daemon.NewTable(out, 6, "STACK", "DEPLOYED", "VARIABLES", "SECRETS", "CHANGED")
		for _, set := range sets {
			name, deployed := daemon.Printable(set.Stack), "no"
			if set.ForPreviews {
				name += " (previews)"
			}
			if set.IsDeployed {
				deployed = "yes"
			}
			fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\n",
				name, deployed, set.Variables, set.GeneratedSecrets, daemon.FormatTime(set.UpdatedAt))
		}
		_ = w.Flush() // as for any other output
	}, sets...)
}
