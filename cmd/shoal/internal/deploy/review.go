package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// ErrNothingToConfirm ends a deploy that asks, if its plan is empty. It is no failure.
var ErrNothingToConfirm = errors.New("nothing would change")

// review is the result of showing a plan to the user.
type review struct {
	consent consent
	// isShown means that the plan was printed, so that Docker's "Creating service" lines are left out.
	isShown  bool
	repeated *shoalapi.Submitted // see tryRepeat
}

// reviewPlan submits the stack to a copy of the swarm. If the options call for that, it shows the changes and asks.
func (p Project) reviewPlan(ctx context.Context, c consent) (review, error) {
	p.cli.NoteOnServices(p.notes)

	mayAsk := p.opts.Ask != nil && p.stack.IsComposeMode()
	needsPlan := p.opts.ShowsProgress || mayAsk
	switch {
	case p.isDryRun:
		return review{consent: c}, nil
	case p.opts.Confirms:
		return p.confirmPlan(ctx, c)
	case !needsPlan && !hasLargeFiles(p.stack): // a refusal changes nothing
		return review{consent: c}, nil
	case p.opts.ShowsProgress:
		if repeated := p.tryRepeat(ctx, c); repeated != nil {
			p.showOutline(nil, nil)
			return review{c, true, repeated}, nil
		}
	}

	// Only a tag that has moved makes a change that the plan cannot show without the registry.
	why := forOutline
	asksAlways := func(s swarm.ServiceSpec) bool { return p.images().chooseResolve(&s) == ResolveAlways }
	if p.opts.ShowsProgress && slices.ContainsFunc(p.stack.Services, asksAlways) {
		why = forReal
	}

	submit := func(c consent) (shoalapi.Submitted, error) { return p.submit(ctx, why, c) }
	plan, c, err := preflight(ctx, p.session, c, submit)
	if err != nil || !plan.ok {
		return review{consent: c}, err
	}

	r := review{consent: c}
	if p.opts.ShowsProgress {
		r.isShown = true
		p.showOutline(plan.changes, plan.Stages)
		p.out.PrintNotes(plan.Submitted)
	}

	p.out.PrintManualChanges(p.opts.Stack, plan.ChangesByHand)
	return r, confirmLosses(ctx, p.out, c, plan.Findings)
}

func (p Project) showOutline(changes []shoalapi.DryRunChange, stages []shoalapi.Stage) {
	if !p.opts.IsQuiet {
		dryrun.PrintOutline(p.cli.Out(), changes)
	}
	if !p.opts.IsQuiet && p.stack.IsComposeMode() {
		output.PrintStages(p.cli.Out(), stages)
	}

	isWhole := len(p.opts.Services) == 0 && p.opts.redeploy == nil
	if left := p.before.ListOthers(p.stack.Services); len(left) > 0 && !p.scope.prunes && isWhole {
		p.out.Printf("%s", progress.Wrap("Not part of this deploy, and kept without --prune: "+text.List(left), "  "))
	}
}

// confirmPlan shows the whole plan, and returns an error unless the user agrees.
func (p Project) confirmPlan(ctx context.Context, c consent) (review, error) {
	var planned shoalapi.Submitted
	changes, err := p.cli.DryRun(ctx, func() (err error) {
		planned, err = p.submit(ctx, forReal, c)
		return err
	})
	if err != nil {
		return review{}, err
	}

	p.out.PrintFindings(planned.Findings)
	dryrun.PrintChanges(ctx, p.cli.Out(), changes, dryrun.Planned)
	if len(changes) == 0 {
		p.out.PrintLimitations(planned)
		return review{}, ErrNothingToConfirm
	}

	p.out.PrintManualChanges(p.opts.Stack, planned.ChangesByHand)
	if p.stack.IsComposeMode() {
		output.PrintStages(p.cli.Out(), planned.Stages)
	}
	p.out.PrintNotes(planned)
	fmt.Fprint(p.cli.Out(), "\nDeploy? [y/N] ")
	if yes, err := prompt.ReadYes(ctx, p.cli.In()); yes || err != nil {
		return review{consent: c, isShown: p.opts.ShowsProgress}, err
	}

	return review{}, errors.New("not deployed")
}
