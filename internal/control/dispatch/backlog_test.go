package dispatch_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link/protocol"
)

// completeFrames is how many complete frames a manager holds at a time.
const completeFrames = 32

func workerIDs(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint("n", i))
	}
	return ids
}

// giveLargeTask assigns a task that fills the buffers between a manager and a node that does not read.
func (w *world) giveLargeTask(node string) {
	task := newTask("of-"+node, node, 0)
	task.Spec.ContainerSpec.Args = []string{strings.Repeat("x", 32<<10)}
	w.create(task)
}

// openUnread asks for a session and never reads from it. The channel gets the result once the manager responds.
func openUnread(ctx context.Context, rt http.RoundTripper) <-chan error {
	responded := make(chan error, 1)
	go func() {
		_, err := protocol.Open(ctx, rt, protocol.PathSession, protocol.SessionRequest{Level: cluster.Level})
		responded <- err
	}()

	synctest.Wait()
	return responded
}

func TestSessionsQueueForTheirFirstFrameAndCountAsHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := workerIDs(completeFrames)
		w := newWorld(t, append(slow, "m1", "first", "second")...)
		for _, id := range append(slow, "first") {
			w.giveLargeTask(id)
		}

		leader := w.startLeader()
		leaving, leave := context.WithCancel(t.Context())
		openUnread(leaving, w.dial(leader, slow[0]))
		for _, id := range slow[1:] {
			openUnread(t.Context(), w.dial(leader, id))
		}

		first := openUnread(t.Context(), w.dial(leader, "first"))
		second := openUnread(t.Context(), w.dial(leader, "second"))
		time.Sleep(9 * time.Second)
		synctest.Wait()
		if len(first)+len(second) > 0 {
			t.Fatalf("more than %d complete frames are held", completeFrames)
		}
		if at, ok := leader.LastHeard("second"); !ok || w.store.Now().Sub(at) > time.Second {
			t.Errorf("a waiting node was last heard at %v (%v), want within a second of %v", at, ok, w.store.Now())
		}
		if !leader.HasBacklog() {
			t.Error("a crowd waits, but there is no backlog")
		}

		leave()
		synctest.Wait()
		if len(first) != 1 || len(second) != 0 {
			t.Errorf("responses to the first and second in the queue: %d and %d, want 1 and 0", len(first), len(second))
		}
	})
}

func TestOneNodeCannotTakeEveryTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		w.giveLargeTask("n1")
		leader := w.startLeader()
		for range 2 * completeFrames {
			openUnread(t.Context(), w.dial(leader, "n1"))
		}

		if len(openUnread(t.Context(), w.dial(leader, "n2"))) == 0 {
			t.Error("a node waits behind the replaced sessions of another")
		}
		if leader.HasBacklog() {
			t.Error("one node makes a backlog")
		}
	})
}

func TestANodeHasOnePlaceInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		leader := w.startLeader()
		ahead := protocol.SessionRequest{Epoch: 1, Version: w.store.Index() + 1, Level: cluster.Level} // it has to wait
		const requests = 30
		ended := make(chan error, requests)
		for range requests {
			rt := w.dial(leader, "n1")
			go func() {
				_, err := protocol.Open(t.Context(), rt, protocol.PathSession, ahead)
				ended <- err
			}()
		}

		synctest.Wait()
		if len(ended) != requests-1 || leader.HasBacklog() {
			t.Errorf("%d requests of one node wait, want 1; backlog: %v", requests-len(ended), leader.HasBacklog())
		}
	})
}

func TestANodeThatIsRemovedWhileItWaitsGetsNoSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := workerIDs(2 * completeFrames)
		w := newWorld(t, append(nodes, "m1")...)
		leader := w.startLeader()
		leaving, leave := context.WithCancel(t.Context())
		for _, id := range nodes[:completeFrames] {
			w.giveLargeTask(id)
			openUnread(leaving, w.dial(leader, id))
		}

		var responses []<-chan error
		for _, id := range nodes[completeFrames:] {
			responses = append(responses, openUnread(t.Context(), w.dial(leader, id)))
			node, _ := store.Get[*cluster.Node](w.store.Snapshot(), id)
			w.remove(node)
		}

		time.Sleep(time.Second)
		leave()
		for _, responded := range responses {
			if err := <-responded; err == nil || !strings.Contains(err.Error(), "not part of the swarm") {
				t.Fatalf("got %v, want a refusal", err)
			}
		}

		if len(openUnread(t.Context(), w.dial(leader, "m1"))) == 0 || leader.HasBacklog() {
			t.Error("refused sessions keep their turns or their places")
		}
	})
}

func TestOpenSessionsHoldNoTurnAndNoPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := workerIDs(completeFrames + 1)
		w := newWorld(t, append(nodes, "m1")...)
		leader := w.startLeader()
		start := time.Now()
		for _, id := range nodes {
			mustOpen(t, w.dial(leader, id))
			synctest.Wait()
		}

		if waited := time.Since(start); waited > 0 || leader.HasBacklog() {
			t.Errorf("the nodes waited for %v; backlog: %v", waited, leader.HasBacklog())
		}
	})
}

func TestSteadyHeartbeatsAreNoBacklog(t *testing.T) {
	tests := []struct {
		name          string
		nodes         int
		period, pause time.Duration
	}{
		{"several beats in one report", 20, 400 * time.Millisecond, 360 * time.Millisecond},
		{"now and then two beats in one report", 20, time.Second, 900 * time.Millisecond},
		{"a few nodes are always late", 12, 2 * time.Second, 3600 * time.Millisecond},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, append(workerIDs(tt.nodes), "m1", "m2")...)
				w.update(func(tx *store.Tx) {
					sw := new(*tx.Snapshot.Swarm())
					sw.Spec.Dispatcher.HeartbeatPeriod = tt.period
					tx.Write(store.PutSpec(sw))
				})

				leader := w.startLeader()
				follower := w.startServer(w.dial(leader, "m2"))
				for beat := range 14 {
					w.hearAll(follower, tt.nodes)
					time.Sleep(tt.pause)
					if leader.HasBacklog() {
						t.Fatalf("a backlog after beat %d", beat)
					}
				}
			})
		})
	}
}

func TestWhatCountsAsABacklog(t *testing.T) {
	const beat = 1800 * time.Millisecond
	tests := []struct {
		name  string
		nodes int
		pause time.Duration // after which all nodes are heard again
		want  bool
	}{
		{"punctual nodes", 30, beat, false},
		{"a crowd is late", 30, 2 * beat, true},
		{"a few are late", 10, 2 * beat, false},
		{"a crowd was really down", 30, 5 * time.Minute, false},
	}
	for _, tt := range tests {
		for _, through := range []string{"the leader", "a follower"} {
			t.Run(tt.name+" through "+through, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, append(workerIDs(tt.nodes), "m1", "m2")...)
					leader := w.startLeader()
					server := leader
					if through == "a follower" {
						server = w.startServer(w.dial(leader, "m2"))
					}

					w.hearAll(server, tt.nodes)
					time.Sleep(tt.pause)
					w.hearAll(server, tt.nodes)

					// Then they all die.
					time.Sleep(1500 * time.Millisecond)
					if got := leader.HasBacklog(); got != tt.want {
						t.Errorf("HasBacklog() = %v, want %v", got, tt.want)
					}

					time.Sleep(5 * time.Second)
					if leader.HasBacklog() {
						t.Error("dead nodes keep up a backlog")
					}
				})
			})
		}
	}
}

func (w *world) hearAll(s *dispatch.Server, nodes int) {
	for _, id := range workerIDs(nodes) {
		heartbeat(w.t, w.dial(s, id), 0)
	}
}

func TestNodesThatFindANewLeaderLate(t *testing.T) {
	for pause, want := range map[time.Duration]bool{100 * time.Millisecond: true, time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			nodes := workerIDs(25)
			w := newWorld(t, append(nodes, "m1")...)
			leader := w.startLeader()
			time.Sleep(4 * time.Second)
			for _, id := range nodes {
				time.Sleep(pause)
				heartbeat(t, w.dial(leader, id), 0)
			}

			if got := leader.HasBacklog(); got != want {
				t.Errorf("one node every %v: HasBacklog() = %v, want %v", pause, got, want)
			}
		})
	}
}
