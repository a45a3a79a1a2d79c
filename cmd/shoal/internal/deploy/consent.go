package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

var errNoPlan = errors.New("the swarm could not make a plan")

// consent is what the user has allowed, by flags and by answers.
type consent struct {
	// ask, allow and listsLosses begin as in [Options].
	ask         func(ctx context.Context, question string) (bool, error)
	allow       []string
	listsLosses bool
	// running is [shoalapi.Submission.PlannedRunning]. It stays as first read, also if the deploy plans again.
	running []string
}

func newConsent(opts Options, before deployed.Stack) consent {
	return consent{
		ask:         opts.Ask,
		allow:       opts.Allow,
		listsLosses: opts.ListsLosses,
		running:     before.ListRunning(),
	}
}

// confirmLosses prints the destructive changes of a plan. If one of them needs confirmation and a user is at the
// terminal, it returns an error unless the user agrees.
func confirmLosses(ctx context.Context, out *output.Printer, c consent, findings []shoalapi.PlanFinding) error {
	out.PrintFindings(listLosses(findings))

	kinds := shoalapi.ListAllowValues(findings, shoalapi.SeverityQuestion)
	if len(kinds) == 0 || c.ask == nil {
		return nil
	}

	if yes, err := c.ask(ctx, "Continue anyway?"); yes || err != nil {
		return err
	}
	return errors.New("nothing was changed: to skip the question, add --allow " + strings.Join(kinds, ","))
}

func listLosses(findings []shoalapi.PlanFinding) []shoalapi.PlanFinding {
	return slices.DeleteFunc(slices.Clone(findings), func(f shoalapi.PlanFinding) bool { return !f.IsDestructive() })
}

// dryPlan is the result of a dry run.
type dryPlan struct {
	shoalapi.Submitted
	changes []shoalapi.DryRunChange
	ok      bool // see [dryrun.Cli.Preflight]
}

// preflight makes a request as a dry run. If that is refused for an operator's inputs, and the user accepts them, it
// makes the request again and returns the new consent.
func preflight(
	ctx context.Context, s session, c consent, request func(consent) (shoalapi.Submitted, error),
) (dryPlan, consent, error) {
	hasBegun := false
	try := func(c consent) (plan dryPlan, err error) {
		plan.changes, plan.ok, err = s.cli.Preflight(ctx, func() (err error) {
			hasBegun = true
			plan.Submitted, err = request(c)
			return err
		})
		return plan, err
	}

	plan, refusal := try(c)
	switch {
	case c.ask == nil:
		return plan, c, refusal
	case refusal == nil && !hasBegun: // the real request would only warn of the losses that need an answer
		return plan, c, fmt.Errorf("%w, so nothing was changed: repeat the command", errNoPlan)
	case findAcceptance(daemon.FindingsOf(refusal)) == "":
		return plan, c, refusal
	}

	// The admin decides on the changes, which only a plan that is not refused lists.
	listing := c
	listing.listsLosses = true
	plan, err := try(listing)
	if err != nil || findAcceptance(plan.Findings) == "" {
		return dryPlan{}, c, refusal
	}

	dryrun.PrintChanges(ctx, s.cli.Out(), plan.changes, dryrun.Planned)
	c, err = askToAccept(ctx, s.out, c, plan.Findings)
	if err != nil {
		return dryPlan{}, c, err
	}

	plan, err = try(c)
	return plan, c, err
}

// protectionGuide ends a refusal that a stack's protection causes.
const protectionGuide = "Guide: shoal docs deploy-rules"
