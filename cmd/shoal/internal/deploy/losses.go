package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

var errNoPlan = errors.New("the swarm could not make a plan")

// confirmLosses states what a plan takes away. If the swarm wants a question and there is a user to ask, it returns an
// error unless they agree.
func (d *Deployment) confirmLosses(ctx context.Context, findings []shoalapi.PlanFinding) error {
	d.printFindings(listLosses(findings))

	kinds := shoalapi.ListAllowValues(findings, shoalapi.SeverityQuestion)
	if len(kinds) == 0 || d.opts.Ask == nil {
		return nil
	}

	if yes, err := d.opts.Ask(ctx, "Continue anyway?"); yes || err != nil {
		return err
	}
	return errors.New("nothing was changed: to skip the question, add --allow " + strings.Join(kinds, ","))
}

func listLosses(findings []shoalapi.PlanFinding) []shoalapi.PlanFinding {
	return slices.DeleteFunc(slices.Clone(findings), func(f shoalapi.PlanFinding) bool { return !f.IsLoss() })
}

// planForUser is [Deployment.preflight] for a plan whose losses may need the user's answer. It fails if the swarm
// cannot begin a dry run just now, because the real request would only warn of those losses.
func (d *Deployment) planForUser(
	ctx context.Context,
	submit func() (shoalapi.Submitted, error),
) (planned shoalapi.Submitted, changes []shoalapi.DryRunChange, ok bool, err error) {
	hasBegun := false
	planned, changes, ok, err = d.preflight(ctx, func() (shoalapi.Submitted, error) {
		hasBegun = true
		return submit()
	})
	if err == nil && !hasBegun && d.opts.Ask != nil {
		err = fmt.Errorf("%w, so nothing was changed: repeat the command", errNoPlan)
	}
	return planned, changes, ok, err
}

// confirmRollback shows the plan of a rollback and asks about its losses, before anything changes. It fixes the target
// to the one that it has shown.
func (d *Deployment) confirmRollback(ctx context.Context, request *shoalapi.Rollback) error {
	if d.isDryRun {
		return nil
	}

	planned, _, ok, err := d.planForUser(ctx, func() (shoalapi.Submitted, error) {
		request.Allow, request.ListsLosses = d.opts.Allow, d.opts.ListsLosses
		return d.submitRollback(ctx, *request)
	})
	if err != nil || !ok {
		return err
	}

	request.To = planned.RolledBackTo
	d.showTarget(planned)
	d.showPlanNotes(planned)
	if len(shoalapi.ListAllowValues(planned.Findings, shoalapi.SeverityQuestion)) > 0 { // the answer may depend on them
		d.showHandChanges(planned.ChangesByHand)
	}
	return d.confirmLosses(ctx, planned.Findings)
}

// showTarget prints the revision to which a rollback returns, once.
func (d *Deployment) showTarget(planned shoalapi.Submitted) {
	if planned.RolledBackTo > 0 && !d.hasShownTarget {
		fmt.Fprintln(d.cli.Out(), "Rolling back to revision", planned.RolledBackTo)
		d.hasShownTarget = true
	}
}

// planLosses returns what a deploy with these options would take away. It builds nothing, and runs no secret's command.
func planLosses(ctx context.Context, cli *dryrun.Cli, opts Options) (losses []shoalapi.PlanFinding, err error) {
	opts.ListsLosses, opts.IsQuiet = true, true
	_, ok, err := cli.Preflight(ctx, func() error {
		d := New(cli, opts)
		if err := runSteps(ctx, d.Load, d.buildImages, d.sendCopies); err != nil {
			return err
		}

		planned, err := d.submit(ctx, forOutline)
		losses = listLosses(planned.Findings)
		return err
	})
	if err == nil && !ok {
		err = errNoPlan
	}
	return losses, err
}

// checkParent states what the release of a rehearsal would take away from the real stack, for which opts are meant. It
// fails only if that is protected, because a rehearsal may well run where production's .env is absent.
func (d *Deployment) checkParent(ctx context.Context, opts Options) error {
	parent, err := fetchBrief(ctx, d.cli, d.preview.Parent)
	if err != nil {
		return err
	}

	losses, err := planLosses(ctx, d.cli, opts)
	if err != nil {
		err = fmt.Errorf("cannot tell what this release would take away from stack %s: %w", d.preview.Parent, err)
		if parent.IsProtected {
			return err
		}

		d.progress.Warnf("%v", err)
		return ctx.Err()
	}

	for _, loss := range losses {
		d.printWarnings([]string{"in a real deploy, " + loss.Text})
		if loss.Remedy.Allow == shoalapi.AllowData || loss.Remedy.Allow == shoalapi.AllowNewPaths {
			d.parentLosesData = true
		}
	}
	if kinds := shoalapi.ListAllowValues(losses, shoalapi.SeverityRefusal); parent.IsProtected && len(kinds) > 0 {
		flag := "--allow " + strings.Join(kinds, ",")
		if kinds[0] == "" { // a leftover is in the way
			flag = "--prune"
		}
		return fmt.Errorf("stack %s is protected, and would refuse this release.\nIf you mean it, add %s\n%s",
			d.preview.Parent, flag, ProtectionGuide)
	}
	return nil
}

// ProtectionGuide ends a refusal that a stack's protection causes.
const ProtectionGuide = "Guide: shoal docs protect"

// OfferProtection returns how to protect the stack, or "" if it is protected.
func (s *Survey) OfferProtection() string {
	if s.IsProtected {
		return ""
	}
	return "\nTo refuse changes that would lose data, routes or variables:\n  shoal stack protect " + s.name + "\n"
}
