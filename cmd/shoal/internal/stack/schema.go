package stack

import (
	"io"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/docs"
)

func newSchemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print a JSON schema of Compose files, for autocomplete in editors",
		Long: `Print a JSON schema of Compose files that includes Shoal's labels. With this
schema, an editor can complete and explain labels such as shoal.http.

Save the output as compose.schema.json, and begin your Compose file with:

  # yaml-language-server: $schema=./compose.schema.json`,
		Example:               "  shoal compose schema > compose.schema.json",
		Args:                  cli.NoArgs,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := io.WriteString(cmd.OutOrStdout(), docs.ComposeSchema)
			return err
		},
	}
}
