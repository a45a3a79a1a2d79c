// Package canary shows how the canaries of an update are doing, for the commands that wait for one.
package canary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/monitor/status"
)

const pollInterval = 250 * time.Millisecond

// Trial is a client's view of one service's canaries. Its zero value has seen none.
type Trial struct {
	// Progress is nil unless an update with canaries is under way.
	Progress *cluster.CanaryProgress

	allRunSince time.Time // zero while a canary is missing
	monitor     time.Duration
}

// Fetch asks the leader about a service's canaries. It returns nil if no update with canaries is under way.
func Fetch(ctx context.Context, cli command.Cli, service string) (p *cluster.CanaryProgress, err error) {
	path := shoalapi.PathServiceCanary.For(service)
	_, err = daemon.GetJSON(ctx, cli, path, &p)
	return p, err
}

// Refresh asks the leader about the service, if that can have canaries.
func (t *Trial) Refresh(ctx context.Context, cli command.Cli, s *swarm.Service) (err error) {
	var p *cluster.CanaryProgress
	if cluster.WantsCanaries(&s.Spec) {
		p, err = Fetch(ctx, cli, s.ID)
		if err != nil {
			return err
		}
	}

	t.Observe(p, s)
	return nil
}

// Observe takes what the leader has said of the service's canaries.
func (t *Trial) Observe(p *cluster.CanaryProgress, s *swarm.Service) {
	t.Progress, t.monitor = p, status.MonitorPeriod(s)
	if !t.IsOpen() || p.Running < p.Tasks {
		t.allRunSince = time.Time{}
	} else if t.allRunSince.IsZero() {
		t.allRunSince = time.Now()
	}
}

// IsOpen reports whether the trial has begun, and has no outcome yet.
func (t *Trial) IsOpen() bool {
	return t.Progress != nil && !t.Progress.StartedAt.IsZero() && t.Progress.Promotion == ""
}

// WaitsForUser reports whether only a user promotes the canaries, and these have stayed up for the monitor period.
func (t *Trial) WaitsForUser() bool {
	return t.IsOpen() && t.Progress.PromoteAfter == 0 && t.Progress.Standing.Failure == "" &&
		!t.allRunSince.IsZero() && time.Since(t.allRunSince) >= t.monitor
}

// Promotion returns how the canaries were promoted, or "".
func (t *Trial) Promotion() string {
	if t.Progress == nil {
		return ""
	}
	return t.Progress.Promotion
}

// Status describes an open trial in a part of a line.
func (t *Trial) Status() string {
	p := t.Progress
	s := p.Standing
	if p.Running < p.Tasks {
		return activity(p.Message)
	}

	clock := "canary"
	if p.PromoteAfter > 0 {
		watched := min(s.Watched, p.PromoteAfter).Truncate(time.Second)
		clock += " " + timespec.Format(watched) + "/" + timespec.Format(p.PromoteAfter)
	}

	switch {
	case s.Why != "":
		return clock + " waits: " + s.Why
	case s.NoEdge:
		return clock + ", judged by its health"
	case s.Canary.Requests == 0:
		return clock + ", no requests yet"
	}
	return fmt.Sprintf("%s, %d of %d failed (old: %d of %d)",
		clock, s.Canary.Errors, s.Canary.Requests, s.Old.Errors, s.Old.Requests)
}

// Explain returns all that is known of an update's canaries, in lines.
func Explain(p *cluster.CanaryProgress) []string {
	switch {
	case p.Promotion != "":
		return []string{p.Promotion}
	case p.StartedAt.IsZero():
		return []string{"not started: " + cmp.Or(activity(p.Message), "the service has no replicas")}
	}

	s := p.Standing
	lines := []string{fmt.Sprintf("%d of %d run, for %.3g%% of the requests", p.Running, p.Tasks, 100*p.Share)}
	if s.NoEdge {
		lines = append(lines, "no edge serves the service, so only their health counts")
	} else {
		lines = append(lines, s.Counts())
	}
	if s.Canary.Refusals > 0 {
		lines = append(lines, s.RefusalCounts())
	}
	if s.Canary.Timed > 0 {
		lines = append(lines, s.SlowCounts())
	}

	watched := "watched for " + timespec.Format(s.Watched.Truncate(time.Second))
	if p.PromoteAfter > 0 {
		lines = append(lines, watched+", promoted at "+timespec.Format(p.PromoteAfter))
	} else {
		lines = append(lines, watched+", promoted by 'shoal service promote'")
	}
	if s.Why != "" {
		lines = append(lines, fmt.Sprintf("the time has stood still for %s of at most %s: %s",
			timespec.Format(s.Stopped.Truncate(time.Second)), timespec.Format(cluster.MaxCanaryStop), s.Why))
	}
	return lines
}

// activity returns the message of an update in progress without its prefix.
func activity(message string) string { return strings.TrimPrefix(message, "update in progress: ") }

// Advice tells how to end the trial of the named service, in lines without a last newline.
func Advice(name string) string {
	return fmt.Sprintf("  To go on:   shoal service promote %s\n  To go back: shoal service rollback %[1]s", name)
}

// Waiting returns the message for canaries that only a user can promote.
func (t *Trial) Waiting() string {
	if n := t.Progress.Tasks; n != 1 {
		return fmt.Sprintf("%d canaries wait for promotion", n)
	}
	return "1 canary waits for promotion"
}

// RollbackError returns an error with the reason if the service's latest update was rolled back.
func RollbackError(s *swarm.Service) error {
	u := s.UpdateStatus
	if u == nil || u.State != swarm.UpdateStateRollbackStarted && u.State != swarm.UpdateStateRollbackCompleted {
		return nil
	}

	_, reason, _ := strings.Cut(u.Message, ": ")
	if reason == "" {
		reason = u.Message
	}
	return errors.New(progress.Wrap("rolled back: "+reason, "  "))
}

// pastPromotion returns how the canaries of the service's completed update were promoted, or "".
func pastPromotion(s *swarm.Service) string {
	if u := s.UpdateStatus; u != nil && u.State == swarm.UpdateStateCompleted {
		_, how, _ := strings.Cut(u.Message, ": ")
		return how
	}
	return ""
}

// CheckNotRolledBack reads a service, and returns its [RollbackError]. docker/cli's wait takes a rollback for success.
func CheckNotRolledBack(ctx context.Context, cli command.Cli, service string) error {
	found, err := cli.Client().ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	return RollbackError(&found.Service)
}

// Follow shows the trial of a service that was just updated, until the update goes on without it, or waits for a user.
// It returns an error if the update is rolled back.
func Follow(ctx context.Context, cli command.Cli, printer *progress.Printer, id string) (goesOn bool, err error) {
	f := follower{cli: cli, printer: printer}
	defer func() {
		if f.row != nil {
			f.row.End("")
		}
	}()

	for answeredAt := time.Now(); ; {
		s, err := f.look(ctx, id)
		switch {
		case err == nil:
			if done, err := f.show(s); done {
				return !f.trial.WaitsForUser(), err
			}
			answeredAt = time.Now()
		case time.Since(answeredAt) >= daemon.MaxSilence, isFinal(err):
			return false, err
		}

		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

func isFinal(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
}

type follower struct {
	cli     command.Cli
	printer *progress.Printer
	trial   Trial
	row     *progress.Step // nil until there is something to show
}

// look returns the service, and refreshes the trial. If that has ended, the service is read again for the outcome.
func (f *follower) look(ctx context.Context, id string) (*swarm.Service, error) {
	found, err := f.cli.Client().ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err == nil {
		err = f.trial.Refresh(ctx, f.cli, &found.Service)
	}
	if err == nil && f.trial.Progress == nil {
		found, err = f.cli.Client().ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	}
	return &found.Service, err
}

// show prints what the last look has seen, and reports whether there is nothing more to follow.
func (f *follower) show(s *swarm.Service) (done bool, err error) {
	t := &f.trial
	isPaused := s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStatePaused
	isIdle := s.Spec.Mode.Replicated == nil || s.Spec.Mode.Replicated.Replicas == nil ||
		*s.Spec.Mode.Replicated.Replicas == 0

	switch {
	case t.Progress == nil && f.row != nil && pastPromotion(s) != "": // the rollout took less than one poll
		f.printer.Printf("%s", progress.Wrap(pastPromotion(s), "  "))
		return true, nil
	case t.Progress == nil, isPaused, isIdle:
		return true, RollbackError(s)
	case t.Promotion() != "":
		f.printer.Printf("%s", progress.Wrap(t.Promotion(), "  "))
		return true, nil
	case t.WaitsForUser():
		f.printer.Printf("%s.\n%s", t.Waiting(), Advice(s.Spec.Name))
		return true, nil
	}

	if f.row == nil {
		f.row = f.printer.StartQuietly(s.Spec.Name)
	}
	if t.IsOpen() {
		f.row.Status("%s", t.Status())
	} else {
		f.row.Status("%s", activity(t.Progress.Message))
	}
	return false, nil
}
