package stack

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/lib/usage"
)

// verdictDelay is how long after the end of the canaries' time the leader may learn of it.
const verdictDelay = 2 * usage.Interval

// deadline ends a wait after its timeout, to which the canaries' time is added.
type deadline struct {
	timeout time.Duration
	began   time.Time
	timer   *time.Timer
	cancel  context.CancelCauseFunc

	granted    map[string]bool // by service ID
	pausedTill time.Time       // the end of the latest time that was granted
}

// newDeadline returns a context that ends at the deadline, with a cause for people. The caller must call stop.
func newDeadline(ctx context.Context, timeout time.Duration) (context.Context, *deadline) {
	ctx, cancel := context.WithCancelCause(ctx)
	d := &deadline{
		timeout: timeout,
		began:   time.Now(),
		cancel:  cancel,
		granted: map[string]bool{},
	}
	d.arm()
	return ctx, d
}

func (d *deadline) arm() {
	cause := timeoutError(d.timeout.Round(time.Millisecond))
	d.timer = time.AfterFunc(time.Until(d.began.Add(d.timeout)), func() { d.cancel(cause) })
}

func (d *deadline) stop() {
	d.timer.Stop()
	d.cancel(nil)
}

// grant adds the time of a service's canaries, once. Trials that run side by side share their time.
func (d *deadline) grant(serviceID string, length time.Duration) {
	if d.granted[serviceID] {
		return
	}
	d.granted[serviceID] = true

	now := time.Now()
	covered := max(d.pausedTill.Sub(now), 0)
	if length > covered && d.timer.Stop() {
		d.timeout += (length - covered).Round(time.Second)
		d.pausedTill = now.Add(length)
		d.arm()
	}
}

// readTrials updates r.trials, and gives each trial its time.
func (r *rollout) readTrials(ctx context.Context) error {
	for _, s := range r.watch.services {
		if r.trials[s.Spec.Name] == nil {
			r.trials[s.Spec.Name] = &canary.Trial{}
		}

		t := r.trials[s.Spec.Name]
		if err := t.Refresh(ctx, r.cli, &s); err != nil {
			return err
		}
		if t.IsOpen() && t.Progress.PromoteAfter > 0 {
			r.deadline.grant(s.ID, t.Progress.PromoteAfter+verdictDelay)
		}
	}
	return nil
}

// waitsForUser reports whether the service cannot go on until a user promotes canaries: its own, or those of a service
// that holds it. depth bounds a cycle of dependencies.
func (r *rollout) waitsForUser(name string, depth int) bool {
	if t := r.trials[name]; t != nil && t.WaitsForUser() {
		return true
	}

	steps := r.steps[name]
	return steps.Held && depth > 0 && slices.ContainsFunc(steps.WaitsFor, func(other string) bool {
		return r.waitsForUser(other, depth-1)
	})
}

// printAwaitingPromotion prints the services whose canaries wait for a user, and reports whether there are any.
func (r *rollout) printAwaitingPromotion(printer *progress.Printer) (found bool) {
	for _, name := range slices.Sorted(maps.Keys(r.trials)) {
		if t := r.trials[name]; t.WaitsForUser() {
			printer.Printf("%s%s\n%s", titleOf(name, r.watch.services), t.Waiting(), canary.Advice(name))
			found = true
		}
	}
	return found
}

// explainTrials prints where the open trials stand, and removes their services from pending.
func (r *rollout) explainTrials(w io.Writer, pending map[string]pendingService) {
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		t := r.trials[name]
		if t == nil || !t.IsOpen() {
			continue
		}

		fmt.Fprintln(w, progress.Wrap("service "+name+": "+t.Status(), "    "))
		if t.Progress.Running >= t.Progress.Tasks { // otherwise, the canary's task explains more
			delete(pending, name)
		}
	}
}
