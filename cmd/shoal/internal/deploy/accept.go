package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// This file asks an admin to accept the variables that operators have stored, before they apply with admin rights. See
// docs/internals/design/authorization.md.

// explainRestrictedBuild adds to the error of an admin's build that operators' variables have restricted it.
func explainRestrictedBuild(opts Options, err error) error {
	stored := opts.Compose.Stored
	if stored.Acceptance == "" || opts.preview().ID != "" || len(stored.Unaccepted) == 0 {
		return err
	}

	return fmt.Errorf("%w\nThe build had only an operator's rights, since operators have changed variables.\n"+
		"If it needs an admin's, first run 'shoal env accept -p %s'", err, opts.Stack)
}

// findAcceptance returns the value of --allow that accepts the operators' inputs, or "" if no refusal needs one.
func findAcceptance(losses []shoalapi.PlanFinding) string {
	kinds := shoalapi.ListAllowValues(losses, shoalapi.SeverityRefusal)
	if i := slices.IndexFunc(kinds, shoalapi.IsAcceptance); i >= 0 {
		return kinds[i]
	}
	return ""
}

// askToAccept lists the operators' inputs among the findings, and accepts them if the user agrees.
func askToAccept(
	ctx context.Context, out *output.Printer, c consent, losses []shoalapi.PlanFinding,
) (consent, error) {
	kind := findAcceptance(losses)
	for _, loss := range losses {
		if loss.Remedy.Allow == kind {
			out.Printf("%s", progress.Wrap(daemon.Printable("- "+loss.Text+": "+loss.Remedy.Text), "  "))
		}
	}

	yes, err := c.ask(ctx, "Let this take effect with your rights as an admin?")
	switch {
	case err != nil:
		return c, err
	case !yes:
		return c, errors.New("nothing was changed")
	}

	c.allow = append(slices.Clip(c.allow), kind)
	return c, nil
}
