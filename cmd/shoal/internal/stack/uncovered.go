package stack

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/doors"
)

// checkPathsFirst makes `service rm` ask before it opens a site: without the service that has the login for /admin,
// those requests go to the service that has the rest of the host name. Docker's API has no warnings for a removal. As
// for a loss in a deploy, a terminal gets a question, and a script a warning.
func checkPathsFirst(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		list, _ := cli.Client().ServiceList(cmd.Context(), client.ServiceListOptions{}) // the removal reports the error
		removed, others := map[string]swarm.ServiceSpec{}, map[string]swarm.ServiceSpec{}
		for _, s := range list.Items {
			if slices.ContainsFunc(args, func(ref string) bool { return hasNameOrID(s, ref) }) {
				removed[s.Spec.Name] = s.Spec
			} else {
				others[s.Spec.Name] = s.Spec
			}
		}

		sentences := doors.DescribeUncovered(removed, others)
		for _, sentence := range sentences {
			f := shoalapi.PlanFinding{Text: sentence, Remedy: shoalapi.Remedy{Text: doors.UncoveredAdvice}}
			printFinding(cli.Err(), "WARNING: ", f)
		}
		if len(sentences) > 0 && !cli.InDryRun() && cli.In().IsTerminal() {
			if err := prompt.Confirm(cmd.Context(), cli, "Remove it anyway?", "nothing was removed"); err != nil {
				return err
			}
		}
		return run(cmd, args)
	}
}

func hasNameOrID(s swarm.Service, ref string) bool {
	return s.Spec.Name == ref || (ref != "" && strings.HasPrefix(s.ID, ref))
}
