package dispatch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
)

func (w *world) expectMoving(leader *dispatch.Server, when string, want map[string]bool) {
	w.t.Helper()
	for id, moving := range want {
		n, _ := store.Get[*cluster.Node](w.store.Snapshot(), id)
		if got := leader.MayBeMoving(n); got != moving {
			w.t.Errorf("%s: MayBeMoving(%s) = %v, want %v", when, id, got, moving)
		}
	}
}

func TestOnlyTheWorkersOfALostManagerGetTimeToMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "m2", "m3", "unheard", "direct", "of-lost", "of-live", "left-lost")
		leader := w.startLeader()
		toLeader := w.dial(leader, "m2")
		lost, live := w.startServer(toLeader), w.startServer(w.dial(leader, "m3"))
		for _, id := range []string{"m2", "of-lost", "left-lost"} {
			heartbeat(t, w.dial(lost, id), 0)
		}

		time.Sleep(100 * time.Millisecond)
		heartbeat(t, w.dial(leader, "direct"), 0)
		heartbeat(t, w.dial(live, "of-live"), 0)
		heartbeat(t, w.dial(live, "left-lost"), 0)
		time.Sleep(1400 * time.Millisecond)
		toLeader.Close()

		time.Sleep(3900 * time.Millisecond)
		w.expectMoving(leader, "after three periods", map[string]bool{
			"of-lost": true, "unheard": true,
			"m2": false, "m3": false, "direct": false, "of-live": false, "left-lost": false,
		})

		time.Sleep(10 * time.Second)
		w.expectMoving(leader, "much later", map[string]bool{"of-lost": false, "unheard": false})
	})
}
