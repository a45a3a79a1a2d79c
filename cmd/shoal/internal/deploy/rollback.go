package deploy

import (
	"cmp"
	"context"
	"strings"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// RollBack submits an earlier revision. The number 0 stands for the last one before the latest that was live.
func RollBack(ctx context.Context, cli *dryrun.Cli, opts Options, to int) (Submitted, error) {
	s := newSession(cli, opts)
	before, err := observe.ReadStack(ctx, cli, opts.Stack)
	if err != nil {
		return Submitted{}, err
	}

	request := shoalapi.Rollback{To: to}
	number := cmp.Or(to, before.State.RollbackTarget)
	request.WithVariables, err = rereadWithCurrentVariables(ctx, s, before, number)
	if err != nil {
		return Submitted{}, err
	}
	if request.WithVariables != nil {
		request.To = number
	}

	submit := func(ctx context.Context, c consent) (shoalapi.Submitted, error) {
		request.Allow, request.ListsLosses = c.allow, c.listsLosses
		return post(ctx, cli, shoalapi.PathStackRollback, opts.Stack, request)
	}

	c := newConsent(opts, before)
	if !s.isDryRun {
		var plan dryPlan
		plan, c, err = preflight(ctx, s, c, func(c consent) (shoalapi.Submitted, error) { return submit(ctx, c) })
		if err == nil && plan.ok {
			request.To = plan.RolledBackTo // the target that the user has seen
			err = confirmRollback(ctx, s.out, c, opts.Stack, plan.Submitted)
		}
		if err != nil {
			return Submitted{}, cli.HideInError(err)
		}
	}

	unsent := Submitted{session: s, opts: opts, before: before}
	return unsent.send(ctx, false, func(ctx context.Context) (shoalapi.Submitted, error) { return submit(ctx, c) })
}

// confirmRollback shows the plan of a rollback, and asks about its losses.
func confirmRollback(ctx context.Context, out *output.Printer, c consent, stack string, plan shoalapi.Submitted) error {
	out.PrintTarget(plan)
	out.PrintNotes(plan)
	if len(shoalapi.ListAllowValues(plan.Findings, shoalapi.SeverityQuestion)) > 0 { // the answer may depend on them
		out.PrintManualChanges(stack, plan.ChangesByHand)
	}
	return confirmLosses(ctx, out, c, plan.Findings)
}

// rereadWithCurrentVariables returns [shoalapi.Rollback.WithVariables] for a revision that had other values than the
// swarm stores now, apart from those that choose images. If the revision's files cannot be read again, it returns nil:
// the rollback then goes ahead with the revision's values, and the swarm names them.
func rereadWithCurrentVariables(
	ctx context.Context, s session, before deployed.Stack, number int,
) (*shoalapi.Submission, error) {
	if !before.State.HasVariables || number == 0 {
		return nil, nil
	}

	withVariables, err := readVariables(ctx, s.cli, Options{Stack: before.Name}, before)
	if err != nil {
		return nil, err
	}

	stored := withVariables.Compose.Stored
	revision, err := deployed.Revision(ctx, s.cli.Client(), before.Name, number)
	if err != nil || revision.Variables == nil {
		return nil, err
	}

	// The swarm stores the same with the rollback. If that is not possible, it says so.
	next, err := stored.WithImageVariables(stored.ListImageChanges(*revision.Variables), "", time.Time{})
	if err != nil || len(next.ChangedSince(*revision.Variables)) == 0 {
		return nil, nil
	}

	before.Services = nil // only the revision's specs count
	opts := Options{Stack: before.Name, IsQuiet: true, redeploy: &redeploy{number: number}}
	p, err := prepareRevision(ctx, newSession(s.cli, opts), opts, before, stored, next)
	if err != nil {
		s.out.Warnf("the rollback cannot use the current variables: %s", strings.Join(strings.Fields(err.Error()), " "))
		return nil, context.Cause(ctx)
	}

	sub, err := p.newSubmission(forReal, consent{})
	return &sub, err
}

// prepareRevision is [reread] for a rollback, and returns a project that is ready to be submitted.
func prepareRevision(
	ctx context.Context, s session, opts Options, before deployed.Stack,
	stored shoalapi.Variables, next cluster.VariableSet,
) (Project, error) {
	opts, err := recognizePreview(ctx, s.cli, opts)
	if err != nil {
		return Project{}, err
	}

	p, err := reread(ctx, s, opts, before, stored, next)
	if err != nil {
		return p, err
	}
	if err := p.runSecretCommands(ctx); err != nil {
		return p, err
	}

	_, err = p.upload(ctx)
	return p, err
}

// Compare returns the changes that would give a stack's services exactly the specs of a revision.
func Compare(ctx context.Context, cli *dryrun.Cli, stack string, number int) ([]shoalapi.DryRunChange, error) {
	out := output.New(cli, false, false)
	before, err := observe.ReadStack(ctx, cli, stack)
	if err != nil {
		return nil, err
	}
	if _, err := readVariables(ctx, cli, Options{Stack: stack}, before); err != nil { // that hides their values
		return nil, err
	}

	return cli.DryRun(ctx, func() error {
		result, err := post(ctx, cli, shoalapi.PathStackRollback, stack, shoalapi.Rollback{To: number, IsExact: true})
		out.PrintFindings(result.Findings)
		return err
	})
}
