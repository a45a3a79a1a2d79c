package upkeep

import (
	"fmt"
	"net/http"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newUnlockCommand(dockerCLI command.Cli) *cobra.Command {
	var request shoalapi.UnlockRequest
	cmd := &cobra.Command{
		Use:   "unlock [OPTIONS] ADDRESS [ADDRESS...]",
		Short: "Let a locked address be served without its check",
		Long: `A login, an IP allowlist, a bind address and an egress list stay until a person
unlocks their address. 'shoal ports' lists these locks, and a refusal names the
address to give here.

If the check is gone already, the address opens at once. Otherwise the stack's
next change may open it, whichever client makes that change. 'shoal deploy' and
'shoal stack rollback' take --unlock instead.

An unused unlock ends with the stack's next deploy, with the next change to the
routes or ports of the service that has the check, and when your account or
token is changed or removed.

An operator can unlock the addresses of his own stack, except bind addresses.`,
		Example: `  shoal unlock --stack shop shop.example.org/admin
  shoal unlock --stack shop 5432`,
		Args: cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Addresses = args

			var result shoalapi.Unlocked
			err := daemon.SendJSON(cmd.Context(), dockerCLI, http.MethodPost, shoalapi.PathUnlock, request, &result)
			if err != nil {
				return daemon.WithoutPreamble(err)
			}

			say := func(addresses []string, sentence string) {
				for _, address := range addresses {
					fmt.Fprintln(dockerCLI.Out(), progress.Wrap(daemon.Printable(address)+sentence, "  "))
				}
			}
			say(result.Opened, " is no longer locked.")
			say(result.Waiting, " may open with the next change. To take that back, add --undo.")
			if request.Undo {
				say(args, " is no longer unlocked.")
			}
			return nil
		},

		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&request.Stack, "stack", "", "Only this `stack` may open the address (default: any)")
	cmd.Flags().BoolVar(&request.Undo, "undo", false, "Take back an earlier unlock that no change has used")
	return cmd
}
