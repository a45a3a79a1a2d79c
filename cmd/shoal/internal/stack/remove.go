package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// replaceRemove makes `stack rm` an operation of the leader, and adds --wait.
func replaceRemove(rm *cobra.Command, cli *dryrun.Cli) {
	addWaitFlags(rm, false, "Wait until the stack's tasks have stopped and its networks are gone")
	rm.RunE = func(cmd *cobra.Command, stacks []string) error {
		ctx, flags := cmd.Context(), cmd.Flags()
		waits := isSet(flags, "wait") || !isSet(flags, "detach")
		if waits && timeoutOf(flags) <= 0 {
			return errNoTimeout
		}

		// No stack goes before all have passed their checks and questions.
		var requests []shoalapi.OperationRequest
		for _, stack := range stacks {
			r, err := prepareStackRm(ctx, cli, stack)
			if err != nil {
				return err
			}

			if waits {
				r.Timeout = timeoutOf(flags)
			}
			requests = append(requests, r)
		}

		var errs []error
		for i, stack := range stacks {
			errs = append(errs, operator{cli, stack}.remove(ctx, requests[i], waits))
		}
		return errors.Join(errs...)
	}
}

// prepareStackRm returns the request that removes a stack, unless its plan is refused or declined.
func prepareStackRm(ctx context.Context, cli *dryrun.Cli, stack string) (r shoalapi.OperationRequest, err error) {
	if strings.Trim(stack, " \t\r\n\"'") == "" {
		return r, fmt.Errorf("invalid stack name: %q", stack)
	}

	p := &project{cli: cli, name: stack}
	files := compose.Options{Stdin: cli.In(), Env: compose.Environment()}
	if name, err := compose.FindProject(&files, ""); err == nil && name == stack {
		p.files = files
	}
	if p.hasFolder() && deploy.CheckOrigin(ctx, cli, stack, files.Files[0]) != nil {
		p.files = compose.Options{}
	}

	r = shoalapi.OperationRequest{Kind: cluster.OperationRemove, Removal: shoalapi.Removal{IsStackRm: true}}
	r.Removal.Folder, err = p.describeFolder(ctx)
	if err != nil {
		return r, err
	}

	plan, err := p.operator().planRemoval(ctx, r)
	if err != nil {
		return r, err
	}
	return r, p.operator().askAnyway(ctx, plan)
}

// planRemoval returns a removal's plan, and prints its warnings. It fails if the plan is refused.
func (o operator) planRemoval(ctx context.Context, r shoalapi.OperationRequest) (shoalapi.OperationPlan, error) {
	plan, err := o.plan(ctx, r)
	if err != nil {
		return plan, err
	}
	if refused := shoalapi.FilterFindings(plan.Findings, shoalapi.SeverityRefusal); len(refused) > 0 {
		return plan, explainRefusal(r.Kind, refused)
	}

	o.printWarnings(plan.Findings)
	return plan, nil
}

// askAnyway returns an error if a plan has a question, and a person at a terminal declines. Scripts rely on the exit
// code of a removal, so they get only the warning.
func (o operator) askAnyway(ctx context.Context, plan shoalapi.OperationPlan) error {
	isQuestion := func(f shoalapi.PlanFinding) bool { return f.Severity == shoalapi.SeverityQuestion }
	if !slices.ContainsFunc(plan.Findings, isQuestion) || askAboutLosses(o.cli) == nil || o.cli.InDryRun() {
		return nil
	}
	return prompt.Confirm(ctx, o.cli, "Remove it anyway?", "nothing was removed")
}

// remove begins a removal whose warnings [operator.planRemoval] has printed, and says what stays.
func (o operator) remove(ctx context.Context, r shoalapi.OperationRequest, waits bool) error {
	plan, err := o.send(ctx, r)
	if err != nil {
		return err
	}

	defer printNotes(o.cli.Out(), plan.Findings)
	switch {
	case len(plan.Stages)+len(plan.Findings) == 0:
		fmt.Fprintln(o.cli.Err(), "Nothing found in stack:", o.stack)
		return nil
	case !waits:
		return o.detach(plan)
	}
	return o.follow(ctx, plan)
}
