package volume

import (
	"fmt"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// addLabelWarning makes `volume create` warn of settings among its labels. The managers read settings only from
// services: a node must not choose the backup repository whose key it gets.
func addLabelWarning(root *cobra.Command, cli command.Cli) {
	if create, rest, err := root.Find([]string{"volume", "create"}); err == nil && len(rest) == 0 {
		create.PostRun = func(cmd *cobra.Command, _ []string) { warnOfLabelFlags(cli, cmd) }
	}
}

// warnOfLabelFlags warns if `volume create` was given labels of Shoal's.
func warnOfLabelFlags(cli command.Cli, cmd *cobra.Command) {
	flag, ok := cmd.Flags().Lookup("label").Value.(interface{ GetSlice() []string })
	if !ok {
		return
	}

	var keys []string
	for _, label := range flag.GetSlice() {
		if key, _, _ := strings.Cut(label, "="); strings.HasPrefix(strings.ToLower(key), "shoal.") {
			keys = append(keys, key)
		}
	}

	if len(keys) > 0 {
		fmt.Fprintf(cli.Err(), "WARNING: labels without effect here: %s\n"+
			"Put them on the service's mount, or use shoal volume update once a task has run.\n",
			strings.Join(keys, ", "))
	}
}
