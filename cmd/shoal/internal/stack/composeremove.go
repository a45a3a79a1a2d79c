package stack

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

func (p *project) newRemoveCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "rm [OPTIONS] [SERVICE...]",
		Short: "Remove stopped services, and keep their volumes",
	})
	cmd.Flags().BoolP("force", "f", false, "Do not ask for confirmation")
	stops := cmd.Flags().BoolP("stop", "s", false, "Also remove the services that are running")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if err := p.find(); err != nil {
			return err
		}

		r := p.newRequest(cluster.OperationRemove, names)
		r.Removal = shoalapi.Removal{OnlyServices: true, OnlyStopped: !*stops}
		return p.removeServices(cmd, r, "force")
	}
	return cmd
}

// removeNamed is `down SERVICE...`.
func (p *project) removeNamed(cmd *cobra.Command, names []string) error {
	if isSet(cmd.Flags(), "volumes") {
		return errors.New("--volumes applies only to the whole stack: leave it out,\n" +
			"and then use 'shoal --node NODE volume rm VOLUME'")
	}

	r := p.newRequest(cluster.OperationRemove, names)
	r.KillAfter = readStopTimeout(cmd.Flags())
	return p.removeServices(cmd, r, "")
}

// removeServices removes some services after a question, which the named flag skips. Without a flag, nothing is asked.
func (p *project) removeServices(cmd *cobra.Command, r shoalapi.OperationRequest, flag string) error {
	ctx, o := cmd.Context(), p.operator()
	plan, err := o.planRemoval(ctx, r)
	if err != nil {
		return err
	}

	planned := listPlanned(plan)
	if len(planned) == 0 {
		fmt.Fprintln(p.cli.Err(), "No stopped services. To remove others, add --stop.")
		return nil
	}

	if flag != "" && !isSet(cmd.Flags(), flag) {
		var names []string
		for _, name := range planned {
			names = append(names, p.shorten(name))
		}

		question := fmt.Sprintf("Remove %s from stack %s? Volumes stay.", text.List(names), p.name)
		if err := confirm(ctx, p.cli, question, "--"+flag); err != nil {
			return err
		}
	}

	// A service that has been stopped since the question stays.
	r.Services, r.Removal.OnlyServices = planned, true
	return o.remove(ctx, r, true)
}
