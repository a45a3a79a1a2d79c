package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

func newEnvAcceptCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	cmd := newEnvSubcommand(dockerCLI, (*envCommand).runAccept, &cobra.Command{
		Use:   "accept [OPTIONS]",
		Short: "Accept the variables that operators have stored or removed",
		Long: `Accept the variables that operators have stored or removed, without deploying.
Until an admin does, the stack's deploys, builds and one-off commands can do
only what an operator's could.`,
		Args: cli.NoArgs,
	})
	cmd.Flags().String("allow", "", "Accept without asking, with the `fingerprint` that the refusal names")
	return cmd
}

func (e *envCommand) runAccept(ctx context.Context, _ []string) error {
	if e.file != "" {
		return errors.New("this accepts the variables of all files: leave out --for")
	}
	if len(daemon.FetchGrants(ctx, e.cli)) > 0 {
		return errors.New("this requires the admin role: ask an admin to run it")
	}

	stored, err := e.store.Fetch(ctx, false)
	switch {
	case err != nil:
		return err
	case len(stored.Unaccepted) == 0:
		fmt.Fprintln(e.cli.Out(), "No variable awaits acceptance.")
		return nil
	}

	for _, v := range stored.Unaccepted {
		verb := "stored"
		if v.IsRemoved {
			verb = "removed"
		}
		line := fmt.Sprintf("- %s has %s variable %s", cmp.Or(v.By, "an unknown user"), verb, v.VariableID)
		fmt.Fprintln(e.cli.Out(), progress.Wrap(daemon.Printable(line), "  "))
	}

	if allow, _ := e.cmd.Flags().GetString("allow"); allow != stored.Acceptance {
		fmt.Fprintf(e.cli.Out(), "To see a value, run 'shoal env get -p %s NAME'.\n", e.store.Stack)
		ask := askAboutLosses(e.cli)
		if ask == nil {
			return errors.New("nothing was accepted: once you have checked this, add --allow " + stored.Acceptance)
		}
		if yes, err := ask(ctx, "Let this take effect with your rights as an admin?"); !yes || err != nil {
			return cmp.Or(err, errors.New("nothing was accepted"))
		}
	}

	if err := e.store.Change(ctx, cluster.VariableChange{Accepts: stored.Acceptance}); err != nil {
		return err
	}
	fmt.Fprintf(e.cli.Out(), "Accepted %s.\n", text.Count(len(stored.Unaccepted), "variable"))
	return nil
}

// listedVariable is a line of `env ls`.
type listedVariable struct {
	cluster.Variable
	// AwaitsAcceptance means that an operator has stored it, and that no admin has accepted it.
	AwaitsAcceptance bool `json:",omitempty"`
}

func listVariables(stored []cluster.Variable, awaited []cluster.VariableID, file string) []listedVariable {
	listed := []listedVariable{}
	for _, v := range stored {
		if file == "" || v.File == file {
			listed = append(listed, listedVariable{v, slices.Contains(awaited, v.VariableID)})
		}
	}
	return listed
}

func joinVariables(ids []cluster.VariableID) string {
	var names []string
	for _, id := range ids {
		names = append(names, id.String())
	}
	return text.ListSome(names, 20)
}
