package deploy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Restore takes the stack's services and volumes back to a restore point, in place of Load, Plan and Apply. It prints
// the plan, and goes on unless confirm returns an error.
func (d *Deployment) Restore(ctx context.Context, request shoalapi.StackRestore, confirm func() error) error {
	if err := d.readSwarm(ctx); err != nil {
		return err
	}

	request.Allow, request.OnlyPlans = d.opts.Allow, true
	plan, err := d.postRestore(ctx, request)
	if err != nil {
		return err
	}
	if plan.IsUnderWay {
		d.submitted = plan.Submitted
		d.progress.Printf("%s is already going back to revision %d.", d.opts.Stack, plan.Revision)
		return nil
	}

	if findAcceptance(plan.Findings) != "" && d.opts.Ask != nil {
		if err := d.askToAccept(ctx, plan.Findings); err != nil {
			return err
		}
		request.Allow = d.opts.Allow
	}

	request.OnlyPlans, request.Point, request.PlannedOn = false, plan.Point, &plan.PlannedOn
	if len(plan.Uncovered) > 0 || len(shoalapi.ListAllowValues(plan.Findings, shoalapi.SeverityRefusal)) > 0 {
		// The swarm words the refusal, and a dry run makes sure that nothing can begin without the question.
		if err := d.tryRestore(ctx, request); err != nil {
			return err
		}
	}

	printRestorePlan(d.cli.Cli.Out(), d.opts.Stack, plan, time.Now())
	d.showHandChanges(plan.ChangesByHand)
	d.printFindings(plan.Findings)
	if err := confirm(); err != nil {
		return err
	}

	d.started, d.hasShownPlan, d.nextSteps = time.Now(), true, plan.NextSteps
	return d.send(ctx, func(ctx context.Context) (shoalapi.Submitted, error) {
		begun, err := d.postRestore(ctx, request)
		begun.RolledBackTo = 0 // the plan has said so
		return begun.Submitted, err
	})
}

// tryRestore sends a request to a copy of the swarm.
func (d *Deployment) tryRestore(ctx context.Context, request shoalapi.StackRestore) error {
	post := func() error {
		_, err := d.postRestore(ctx, request)
		return err
	}
	if d.isDryRun {
		return post()
	}

	_, _, err := d.cli.Preflight(ctx, post)
	return err
}

func (d *Deployment) postRestore(ctx context.Context, r shoalapi.StackRestore) (shoalapi.StackRestorePlan, error) {
	var plan shoalapi.StackRestorePlan
	err := daemon.SendJSON(ctx, d.cli, http.MethodPost, shoalapi.PathStackRestore.For(d.opts.Stack), r, &plan)
	return plan, daemon.WithoutPreamble(err)
}

// PrintNextSteps prints what a restore leaves to the user.
func (d *Deployment) PrintNextSteps() {
	for _, step := range d.nextSteps {
		d.progress.Printf("%s", progress.Wrap(daemon.Printable(step), "  "))
	}
}

func printRestorePlan(w io.Writer, stack string, plan shoalapi.StackRestorePlan, now time.Time) {
	say := func(format string, args ...any) {
		fmt.Fprintln(w, progress.Wrap(daemon.Printable(fmt.Sprintf(format, args...)), "  "))
	}

	say("%s goes back to revision %d.", stack, plan.Revision)

	var kept []string
	for _, v := range plan.Volumes {
		switch {
		case v.Source == cluster.SourceEmpty:
			say("%s on %s starts empty.", v.Name, v.Node)
		case v.At.IsZero():
			say("%s on %s goes back to data of an unknown time.", v.Name, v.Node)
		default:
			say("%s on %s goes back to %s.", v.Name, v.Node, DescribeMoment(v.At, now))
		}
		if v.KeptAs != "" {
			kept = append(kept, v.KeptAs)
		}
	}

	if len(kept) > 0 {
		say("What was written since then is kept in %s.", text.List(kept))
		say("All services of %s stop while the data is swapped.", stack)
	}
	for _, note := range plan.Notes {
		say("%s", note)
	}
}

// FormatMoment returns a time in the zone of now, with its date unless that is today's.
func FormatMoment(at, now time.Time) string {
	at = at.In(now.Location())
	if at.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return at.Format(time.TimeOnly)
	}
	return at.Format(time.DateTime)
}

// DescribeMoment returns a time in the zone of now with its age, such as "14:02:10 (6 minutes ago)".
func DescribeMoment(at, now time.Time) string {
	return fmt.Sprintf("%s (%s ago)", FormatMoment(at, now), strings.ToLower(units.HumanDuration(now.Sub(at))))
}
