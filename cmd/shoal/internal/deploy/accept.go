package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// This file is the client's part in the acceptance of operators' inputs. See ADR 149.

// explainRestrictedBuild adds to the error of an admin's build that operators' variables have restricted it.
func (d *Deployment) explainRestrictedBuild(err error) error {
	stored := d.opts.Compose.Stored
	if stored.Acceptance == "" || d.preview.ID != "" || len(stored.Unaccepted) == 0 {
		return err
	}

	return fmt.Errorf("%w\nThe build had only an operator's rights, since operators have changed variables.\n"+
		"If it needs an admin's, first run 'shoal env accept -p %s'", err, d.opts.Stack)
}

// preflight is [dryrun.Cli.Preflight] for a submission. If the swarm refuses it for an operator's inputs, and the user
// accepts them, it submits again. submit must take Allow and ListsLosses from the deployment's options.
func (d *Deployment) preflight(
	ctx context.Context,
	submit func() (shoalapi.Submitted, error),
) (planned shoalapi.Submitted, changes []shoalapi.DryRunChange, ok bool, err error) {
	try := func() error {
		changes, ok, err = d.cli.Preflight(ctx, func() (err error) {
			planned, err = submit()
			return err
		})
		return err
	}

	refusal := try()
	if d.opts.Ask == nil || findAcceptance(daemon.FindingsOf(refusal)) == "" {
		return planned, changes, ok, refusal
	}

	// The admin decides on the changes, which only a plan that is not refused lists.
	d.opts.ListsLosses = true
	listErr := try()
	d.opts.ListsLosses = false
	if listErr != nil || findAcceptance(planned.Findings) == "" {
		return planned, nil, false, refusal
	}

	dryrun.PrintChanges(ctx, d.cli.Out(), changes, dryrun.Planned)
	if err := d.askToAccept(ctx, planned.Findings); err != nil {
		return planned, nil, false, err
	}

	err = try()
	return planned, changes, ok, err
}

// findAcceptance returns the value of --allow that some losses lack to accept the operators' inputs, or "".
func findAcceptance(losses []shoalapi.PlanFinding) string {
	kinds := shoalapi.ListAllowValues(losses, shoalapi.SeverityRefusal)
	if i := slices.IndexFunc(kinds, shoalapi.IsAcceptance); i >= 0 {
		return kinds[i]
	}
	return ""
}

// askToAccept names the operators' inputs among some losses, and allows them if the user agrees.
func (d *Deployment) askToAccept(ctx context.Context, losses []shoalapi.PlanFinding) error {
	kind := findAcceptance(losses)
	for _, loss := range losses {
		if loss.Remedy.Allow == kind {
			d.progress.Printf("%s", progress.Wrap(daemon.Printable("- "+loss.Text+": "+loss.Remedy.Text), "  "))
		}
	}

	yes, err := d.opts.Ask(ctx, "Let this take effect with your rights as an admin?")
	switch {
	case err != nil:
		return err
	case !yes:
		return errors.New("nothing was changed")
	}

	d.opts.Allow = append(slices.Clip(d.opts.Allow), kind)
	return nil
}
