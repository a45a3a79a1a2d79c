package dnsprocess

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAnswersWaitOnlyForPostponedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker *catchUpTracker
		tracker = newCatchUpTracker(func(c catchUp) {
			if c.Container == "served" {
				time.Sleep(time.Millisecond)
				tracker.record(update{CaughtUp: []catchUp{c}})
			}
		})
		wantWait := func(when, id string, want time.Duration) {
			begin := time.Now()
			tracker.await(id)
			if got := time.Since(begin); got != want {
				t.Errorf("%s: waited %v, want %v", when, got, want)
			}
		}

		wantWait("without changes", "ignored", 0)
		tracker.record(update{Postponed: 1})
		wantWait("after a change", "served", time.Millisecond)
		wantWait("after catching up", "served", 0)
		wantWait("with a hung daemon", "ignored", catchUpTimeout)
		wantWait("with a hung daemon, again", "ignored", 0)

		tracker.record(update{Postponed: 2, Applied: 2})
		wantWait("after a batch", "ignored", 0)
		if left := len(tracker.asked) + len(tracker.caughtUp); left != 0 {
			t.Errorf("%d entries are left after a batch, want none", left)
		}
	})
}
