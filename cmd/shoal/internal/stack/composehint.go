package stack

import (
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
)

// containerCommands lists the commands for containers that `compose` has for services.
var containerCommands = []string{"exec", "kill", "logs", "restart", "start", "stop"}

// SuggestCompose makes the commands for containers name `shoal compose` if, in a project's folder, they get no
// container or an unknown one.
func SuggestCompose(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if !slices.Contains(containerCommands, cmd.Name()) {
			continue
		}

		suggest := func(err error) error {
			if !compose.HasProject(".") {
				return err
			}
			return fmt.Errorf("%w\nFor the services of this folder, run 'shoal compose %s'", err, cmd.Name())
		}

		checkArgs, run := cmd.Args, cmd.RunE
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if checkArgs == nil {
				return nil
			}

			err := checkArgs(cmd, args)
			if err != nil && len(args) == 0 {
				return suggest(err)
			}
			return err
		}
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			err := run(cmd, args)
			if errdefs.IsNotFound(err) {
				return suggest(err)
			}
			return err
		}
	}
}
