package deploy

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxPlans is how often a deploy is planned while other revisions come between its plan and its submission.
const maxPlans = 3

// Submitted is the swarm's answer to a deploy, a rollback or a restore, with what a wait for it needs.
type Submitted struct {
	shoalapi.Submitted
	// Stack is what the files describe. It is nil for a rollback and a restore.
	Stack *compose.Stack
	// Warnings lists those of the client and the swarm, each as one line. OwnWarnings lacks the swarm's findings.
	Warnings, OwnWarnings []string

	session
	opts    Options
	before  deployed.Stack
	pending pendingImages
	sentAt  time.Time // zero if another process has made the submission
}

// newSubmitted returns a result without an answer.
func (p Project) newSubmitted() Submitted {
	return Submitted{
		Stack:   p.stack,
		session: p.session,
		opts:    p.opts,
		before:  p.before,
		pending: p.pending,
	}
}

// Submit sends a planned stack. The swarm takes all of it or nothing.
func Submit(ctx context.Context, planned Planned) (Submitted, error) {
	p, review := planned.project, planned.review
	request := func(ctx context.Context) (shoalapi.Submitted, error) {
		if review.repeated != nil {
			return *review.repeated, nil
		}
		return p.submit(ctx, forReal, review.consent)
	}

	for plans := 1; ; plans++ {
		submitted, err := p.newSubmitted().send(ctx, review.isShown, request)
		if !errdefs.IsConflict(err) || p.opts.Confirms || plans == maxPlans {
			return submitted, err
		}

		now, readErr := observe.ReadStack(ctx, p.cli, p.opts.Stack)
		switch latest := deployed.Latest(now.State).Number; {
		case readErr != nil, latest == deployed.Latest(p.before.State).Number:
			return submitted, err
		case latest > 0:
			p.out.Printf("Revision %d has come between: planning again.", latest)
		default:
			p.out.Printf("The stack was removed meanwhile: planning again.")
		}

		p.before = now
		if err := checkCorrections(ctx, p.cli, p.opts, p.stack, now); err != nil {
			return submitted, err
		}

		review, err = p.reviewPlan(ctx, review.consent)
		if err != nil {
			return submitted, err
		}
	}
}

// PlanAndSubmit takes both steps.
func PlanAndSubmit(ctx context.Context, p Project) (Submitted, error) {
	planned, err := Plan(ctx, p)
	if err != nil {
		return p.newSubmitted(), err
	}
	return Submit(ctx, planned)
}

// Resume replaces [Plan] and [Submit] if another process has submitted the project: as the revision with the given ID,
// or else as the latest.
func Resume(ctx context.Context, p Project, id string) (Submitted, error) {
	stack, err := observe.Inspect(ctx, p.cli, p.opts.Stack)

	s := p.newSubmitted()
	s.ID = cmp.Or(id, deployed.Latest(stack).ID)
	s.Number, s.Warnings = deployed.FindOutcome(stack, s.ID).Number, p.out.Warnings()
	return s, err
}

// send makes a request, prints the answer, and returns s with it. If no plan was shown, it prints Docker's lines, such
// as "Creating service web".
func (s Submitted) send(
	ctx context.Context, hasShownPlan bool, request func(context.Context) (shoalapi.Submitted, error),
) (Submitted, error) {
	send := func(ctx context.Context) (err error) {
		s.sentAt = time.Now()
		s.Submitted, err = request(ctx)
		s.out.PrintTarget(s.Submitted)
		if !hasShownPlan {
			for _, action := range s.Actions {
				fmt.Fprintln(s.cli.Out(), action)
			}
		}

		s.out.PrintManualChanges(s.opts.Stack, s.ChangesByHand)
		s.out.PrintFindings(s.Findings)
		if s.isDryRun && s.opts.Compose.IsComposeMode {
			output.PrintStages(s.cli.Cli.Err(), s.Stages)
		}
		if s.isDryRun || s.opts.ShowsProgress { // `stack deploy` prints only Docker's lines
			s.out.PrintNotes(s.Submitted)
		}
		return err
	}

	var err error
	if s.opts.Finish == nil || s.isDryRun {
		err = send(ctx)
	} else {
		err = s.opts.Finish(ctx, s.cli, send)
	}

	s.Warnings, s.OwnWarnings = s.out.Warnings(), s.out.OwnWarnings()
	return s, s.cli.HideInError(err)
}

// DescribeManualChanges returns a sentence for each manual change that the submission keeps or undoes.
func (s Submitted) DescribeManualChanges() (lines []string) {
	for _, c := range s.ChangesByHand {
		verb := "undoes"
		if c.IsKept {
			verb = "keeps"
		}
		change := output.DescribeManualChange(s.opts.Stack, c, time.Now())
		lines = append(lines, "this "+verb+" a change by hand to "+change)
	}
	return lines
}

// Report returns what has become of a deploy, at whichever step it has ended. It lists no services if the swarm does
// not answer. The caller sets OK and Error.
func (s Submitted) Report(ctx context.Context) (report observe.Report) {
	if s.before.Services != nil { // otherwise it has never reached the swarm
		var err error
		report, err = observe.ReportRevision(ctx, s.cli, s.opts.Stack, s.ID)
		if err != nil {
			s.out.Warnf("cannot read the state of stack %s: %v", s.opts.Stack, err)
		}
	}

	report.Stack, report.ChangesByHand, report.Limitations = s.opts.Stack, s.ChangesByHand, s.out.Limitations()
	if report.Revision == nil && s.Number > 0 {
		report.Revision = &cluster.Outcome{Number: s.Number, ID: s.ID}
	}
	return report
}
