package dispatch_test

import (
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/link/protocol"
)

var (
	_ reconcile.Observed          = (*dispatch.Server)(nil)
	_ reconcile.DepartureObserver = (*dispatch.Server)(nil)
)

func heartbeat(t testing.TB, rt http.RoundTripper, applied uint64) {
	t.Helper()
	err := protocol.Post(t.Context(), rt, protocol.PathHeartbeat, protocol.HeartbeatRequest{Applied: applied})
	if err != nil {
		t.Error(err)
	}
}

func TestTheLeaderKnowsWhomAnyManagerHears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "m2", "n1", "n2")
		leader := w.startLeader()
		follower := w.startServer(w.dial(leader, "m2"))
		toLeader, toFollower := w.dial(leader, "n1"), w.dial(follower, "n2")
		time.Sleep(10 * time.Second)
		if _, ok := leader.LastHeard("n2"); ok {
			t.Error("LastHeard reports contact with a silent node")
		}

		mustOpen(t, toFollower)
		time.Sleep(10 * time.Millisecond) // livenessBatchDelay
		synctest.Wait()
		if at, ok := leader.LastHeard("n2"); !ok || w.store.Now().Sub(at) > 10*time.Millisecond {
			t.Errorf("a session through a follower is not known at once: %v %v", at, ok)
		}

		heartbeat(t, toLeader, 7)
		heartbeat(t, toFollower, 8)
		synctest.Wait()
		if leader.Applied("n1") != 7 {
			t.Errorf("n1 has applied version %d", leader.Applied("n1"))
		}

		time.Sleep(1500 * time.Millisecond)
		synctest.Wait()
		if leader.Applied("n2") != 8 {
			t.Errorf("n2 has applied version %d", leader.Applied("n2"))
		}

		for _, n := range []string{"n1", "n2"} {
			if at, ok := leader.LastHeard(n); !ok || w.store.Now().Sub(at) != 1500*time.Millisecond {
				t.Errorf("%s was heard %v ago, %v; want 1.5 s", n, w.store.Now().Sub(at), ok)
			}
		}

		// A silent node ages even though the follower keeps reporting it.
		time.Sleep(20 * time.Second)
		if at, _ := leader.LastHeard("n2"); w.store.Now().Sub(at) != 21500*time.Millisecond {
			t.Errorf("n2 was heard %v ago", w.store.Now().Sub(at))
		}
	})
}

// A goodbye sent to a follower reaches the leader without waiting for the next periodic report.
func TestAGoodbyeIsKnownAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "m2", "n1")
		leader := w.startLeader()
		follower := w.startServer(w.dial(leader, "m2"))
		l := w.dial(follower, "n1")
		heartbeat(t, l, 7)
		time.Sleep(time.Second)
		if err := protocol.Post(t.Context(), l, protocol.PathGoodbye, struct{}{}); err != nil {
			t.Fatal(err)
		}

		time.Sleep(10 * time.Millisecond) // livenessBatchDelay
		synctest.Wait()
		if !leader.Gone("n1") || leader.Applied("n1") != 7 {
			t.Errorf("Gone = %v, Applied = %d", leader.Gone("n1"), leader.Applied("n1"))
		}

		err := protocol.Post(t.Context(), w.dial(leader, "n2"), protocol.PathGoodbye, struct{}{})
		if !protocol.IsRefused(err) {
			t.Errorf("goodbye from an unknown node: %v", err)
		}

		// A new session cancels the goodbye.
		time.Sleep(time.Second)
		mustOpen(t, w.dial(leader, "n1"))
		time.Sleep(5 * time.Second)
		if leader.Gone("n1") {
			t.Error("a node with a session is gone")
		}
	})
}

func TestAStatusIsASignOfLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		s := w.startLeader()
		w.create(newTask("a", "n1", 0))
		if err := report(w.dial(s, "n1"), "n1", statusAt("a", swarm.TaskStateRunning, 1)); err != nil {
			t.Fatal(err)
		}

		if _, ok := s.LastHeard("n1"); !ok {
			t.Error("no contact was recorded")
		}
	})
}

func TestNewLeaderIgnoresEarlierContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		s := w.startLeader()
		l := w.dial(s, "n1")
		heartbeat(t, l, 3)
		time.Sleep(time.Second)
		s.BecomeLeader()
		if _, ok := s.LastHeard("n1"); ok {
			t.Error("a contact from before the term was counted")
		}

		time.Sleep(time.Second)
		if d := w.store.Now().Sub(s.LeaderSince()); d != time.Second {
			t.Errorf("leader for %s", d)
		}

		heartbeat(t, l, 3)
		if _, ok := s.LastHeard("n1"); !ok {
			t.Error("a contact during the term was not counted")
		}
	})
}

// A jump in swarm time does not change how long ago a node was heard from.
func TestAJumpOfTimeMakesNobodySilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		s := w.startLeader()
		heartbeat(t, w.dial(s, "n1"), 0)
		time.Sleep(time.Second)

		before := w.store.Now()
		w.store.SetClock(func() time.Time { return time.Now().Add(time.Hour) })
		if d := w.store.Now().Sub(before); d < time.Hour {
			t.Fatalf("swarm time went on by %s only", d)
		}

		if at, ok := s.LastHeard("n1"); !ok || w.store.Now().Sub(at) != time.Second {
			t.Errorf("heard %v ago", w.store.Now().Sub(at))
		}

		if d := w.store.Now().Sub(s.LeaderSince()); d != time.Second {
			t.Errorf("leader for %s", d)
		}
	})
}

func TestNotifyOnNews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		var mu sync.Mutex
		calls := 0
		s := dispatch.New(dispatch.Config{Store: w.store, NodeID: "m1",
			Leader: func() (http.RoundTripper, bool, error) { return nil, true, nil },
			Notify: func(string) { mu.Lock(); calls++; mu.Unlock() },
		})

		w.run(s)
		l := w.dial(s, "n1")
		expect := func(what string, want int) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if calls != want {
				t.Errorf("%s: %d calls, want %d", what, calls, want)
			}

			calls = 0
		}

		sess := mustOpen(t, l)
		expect("a session begins", 1)
		for range 5 {
			time.Sleep(2 * time.Second)
			heartbeat(t, l, 0)
		}

		expect("heartbeats", 0)
		sess.cancel()
		expect("a session ends", 1)
		time.Sleep(7 * time.Second)
		heartbeat(t, l, 0)
		expect("heard again", 1)
	})
}
