package deploy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// Wait returns nil once the revision is live, or waits for a user to promote its canaries.
func (s Submitted) Wait(ctx context.Context) error {
	if s.isDryRun {
		return nil
	}

	seen, err := observe.Await(ctx, s.cli, s.out.Printer, observe.Wait{
		Submitted:       s.Submitted,
		Before:          s.before,
		SentAt:          cmp.Or(s.sentAt, time.Now()),
		Timeout:         s.opts.Timeout,
		OutlastsUpdates: s.opts.OutlastsUpdates,
		IsTimeoutGiven:  s.opts.IsTimeoutGiven,
		ShowsProgress:   s.opts.ShowsProgress,
	})
	if err != nil {
		return err
	}

	s.forgetPending()
	seen.WarnOfFindings(s.out.Printer, s.out.Warnings(), s.before.State.Services)

	// A deploy of named services is not concerned with the others.
	err = seen.CheckServes(func(service string) bool {
		return !s.opts.AcceptsPauses && (len(s.opts.Services) == 0 || slices.Contains(s.opts.Services, service))
	})
	if err != nil || !s.opts.ShowsProgress {
		return err
	}

	printer := s.out.Printer
	if s.opts.IsQuiet { // an exit code of 0 alone would suggest that the revision is live
		printer = progress.New(s.cli.Err(), s.cli.Err())
	}

	switch unstarted := seen.DescribeUnstarted(); {
	case seen.PrintAwaitingPromotion(printer):
		s.out.Printf("Revision %d waits for promotion.", s.Number)
	case unstarted != "":
		s.printOutcome("is stored, but " + unstarted + ": run 'shoal compose start'.")
	case !s.opts.Preview.IsRehearsal:
		s.printOutcome("is live after " + progress.Seconds(time.Since(s.started)) + ".")
	}
	return nil
}

// Detach prints the last line of a deploy that does not wait.
func (s Submitted) Detach() {
	s.forgetPending()
	s.out.PrintWarnings(s.DetachWarnings)
	if s.opts.ShowsProgress {
		s.printOutcome("is being rolled out: shoal stack ps " + s.opts.Stack)
	}
}

func (s Submitted) forgetPending() {
	if err := s.pending.forget(s.Stack); err != nil {
		s.out.Warnf("%v", err)
	}
}

func (s Submitted) printOutcome(state string) {
	isUnchanged := s.IsUnchanged
	for _, old := range s.before.Services {
		wasAtRest := !status.IsUpdating(&old) && !status.UpdateFailed(&old)
		isUnchanged = isUnchanged && (wasAtRest || cluster.Scheduled(&old.Spec))
	}

	describePreviewSignIn(s.out, s.opts)
	if isUnchanged {
		s.out.Printf("Nothing has changed since revision %d.", s.Number)
		return
	}
	s.out.Printf("Revision %d %s", s.Number, state)
}
