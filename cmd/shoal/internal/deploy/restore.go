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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Restore takes a stack's services and volumes back to a restore point. It prints the plan, and goes on unless confirm
// returns an error.
func Restore(
	ctx context.Context, cli *dryrun.Cli, opts Options, request shoalapi.StackRestore, confirm func() error,
) (s Submitted, err error) {
	s = Submitted{session: newSession(cli, opts), opts: opts}
	s.before, err = observe.ReadStack(ctx, cli, opts.Stack)
	if err != nil {
		return s, err
	}

	post := func(ctx context.Context) (plan shoalapi.StackRestorePlan, err error) {
		err = daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathStackRestore.For(opts.Stack), request, &plan)
		return plan, daemon.WithoutPreamble(err)
	}

	request.Allow, request.OnlyPlans = opts.Allow, true
	plan, err := post(ctx)
	if err != nil {
		return s, err
	}
	if plan.IsUnderWay {
		s.Submitted = plan.Submitted
		s.out.Printf("%s is already going back to revision %d.", opts.Stack, plan.Revision)
		return s, nil
	}

	if findAcceptance(plan.Findings) != "" && opts.Ask != nil {
		accepted, err := askToAccept(ctx, s.out, newConsent(opts, s.before), plan.Findings)
		if err != nil {
			return s, err
		}
		request.Allow = accepted.allow
	}

	request.OnlyPlans, request.Point, request.PlannedOn = false, plan.Point, &plan.PlannedOn
	if len(plan.Uncovered) > 0 || len(shoalapi.ListAllowValues(plan.Findings, shoalapi.SeverityRefusal)) > 0 {
		// Only the real request returns the refusal's text. Send it as a dry run, so that nothing starts before the
		// user has confirmed.
		try := func() error {
			_, err := post(ctx)
			return err
		}
		if s.isDryRun {
			err = try()
		} else {
			_, _, err = cli.Preflight(ctx, try)
		}
		if err != nil {
			return s, err
		}
	}

	printRestorePlan(cli.Cli.Out(), opts.Stack, plan, time.Now())
	s.out.PrintManualChanges(opts.Stack, plan.ChangesByHand)
	s.out.PrintFindings(plan.Findings)
	if err := confirm(); err != nil {
		return s, err
	}

	s.started = time.Now()
	s, err = s.send(ctx, true, func(ctx context.Context) (shoalapi.Submitted, error) {
		begun, err := post(ctx)
		begun.RolledBackTo = 0 // the plan has said so
		return begun.Submitted, err
	})
	if err != nil || s.isDryRun {
		return s, err
	}

	// A service may fail until the user has loaded its dump, so the manual steps are printed before the wait.
	for _, step := range plan.NextSteps {
		s.out.Printf("%s", progress.Wrap(daemon.Printable(step), "  "))
	}
	return s, nil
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
