package observe

import (
	"context"
	"fmt"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/lib/usage"
)

// verdictDelay is how long after the end of the canaries' time the leader may learn of it.
const verdictDelay = 2 * usage.Interval

// deadline ends a wait after its timeout, to which the time of canaries and of starting tasks is added.
type deadline struct {
	timeout time.Duration
	began   time.Time
	timer   *time.Timer
	cancel  context.CancelCauseFunc

	granted    map[string]bool // by the key given to grant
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

// grant adds time for what the key names, once. Grants that run side by side share their time.
func (d *deadline) grant(key string, length time.Duration) {
	if d.granted[key] {
		return
	}
	d.granted[key] = true

	now := time.Now()
	covered := max(d.pausedTill.Sub(now), 0)
	if length > covered && d.timer.Stop() {
		d.timeout += (length - covered).Round(time.Second)
		d.pausedTill = now.Add(length)
		d.arm()
	}
}

// restart lets the timeout begin anew.
func (d *deadline) restart() {
	if d.timer.Stop() {
		d.began = time.Now()
		d.arm()
	}
}

// waitsForUser reports whether nothing goes on until a user promotes canaries.
func (r Snapshot) waitsForUser() (waits bool) {
	for _, s := range r.services {
		switch {
		case s.canaries.WaitsForUser():
			waits = true
		case s.canaries.IsOpen():
			return false
		case !s.isUp() && s.WaitsFor == "" && len(s.Steps.WaitsFor) == 0:
			return false
		}
	}
	return waits
}

// PrintAwaitingPromotion prints the services whose canaries wait for a user, and reports whether there are any.
func (r Snapshot) PrintAwaitingPromotion(printer *progress.Printer) (found bool) {
	for _, s := range r.services {
		if s.canaries.WaitsForUser() {
			printer.Printf("%s%s\n%s", titleOf(s.Name, r.services), s.canaries.Waiting(), canary.Advice(s.Name))
			found = true
		}
	}
	return found
}

func timeoutError(timeout time.Duration) error { return fmt.Errorf("timed out after %s", timeout) }
