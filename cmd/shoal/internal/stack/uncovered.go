package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
)

// A removal can open a site: without the service that has the login for /admin, those requests go to the service that
// has the rest of the host name. As for a loss in a deploy, a terminal gets a question, and a script a warning.

// pathsCheckedKey marks the context of a command that has checked its removal before it delegates to `stack rm`.
type pathsCheckedKey struct{}

// warnOfUncoveredPaths prints the guarded paths that a removal would open, and reports whether there are any.
func warnOfUncoveredPaths(ctx context.Context, cli *dryrun.Cli, isRemoved func(swarm.Service) bool) bool {
	list, _ := cli.Client().ServiceList(ctx, client.ServiceListOptions{}) // the removal reports the error
	sentences := compose.DescribeUncoveredPaths(list.Items, isRemoved)
	for _, sentence := range sentences {
		fmt.Fprintln(cli.Err(), "WARNING:", daemon.Printable(sentence))
	}
	if len(sentences) > 0 {
		fmt.Fprintln(cli.Err(), "  If only a wider route is left for such a path, the edge responds with 503 there,\n"+
			"  until a service has a route for the path.")
	}
	return len(sentences) > 0
}

// askAboutUncoveredPaths is [warnOfUncoveredPaths], with a question on a terminal.
func askAboutUncoveredPaths(ctx context.Context, cli *dryrun.Cli, isRemoved func(swarm.Service) bool) error {
	if !warnOfUncoveredPaths(ctx, cli, isRemoved) || cli.InDryRun() || !cli.In().IsTerminal() {
		return nil
	}
	return prompt.Confirm(ctx, cli, "Remove it anyway?", "nothing was removed")
}

// checkPathsFirst makes a command ask before it opens a path. isNamed reports whether an argument removes a service.
func checkPathsFirst(rm *cobra.Command, cli *dryrun.Cli, isNamed func(s swarm.Service, arg string) bool) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		isRemoved := func(s swarm.Service) bool {
			return slices.ContainsFunc(args, func(arg string) bool { return isNamed(s, arg) })
		}

		if cmd.Context().Value(pathsCheckedKey{}) == nil {
			if err := askAboutUncoveredPaths(cmd.Context(), cli, isRemoved); err != nil {
				return err
			}
		}
		return run(cmd, args)
	}
}

func isInStack(s swarm.Service, stack string) bool { return s.Spec.Labels[cluster.LabelStack] == stack }

func hasNameOrID(s swarm.Service, ref string) bool {
	return s.Spec.Name == ref || (ref != "" && strings.HasPrefix(s.ID, ref))
}
