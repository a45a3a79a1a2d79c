package dispatch_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/link/protocol"
)

// sendHeartbeat sends a session's first heartbeat.
func sendHeartbeat(
	t *testing.T,
	rt http.RoundTripper,
	req protocol.HeartbeatRequest,
) (protocol.HeartbeatResponse, error) {
	sender := protocol.HeartbeatSender{Manager: rt}
	defer sender.Close()
	return sender.Send(t.Context(), req)
}

func TestHeartbeatsShareARequestIfTheManagerAgrees(t *testing.T) {
	const beats = 5
	for agrees, want := range map[bool]int64{true: 1, false: beats} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, "m1", "n1")
			leader := w.startLeader()
			var requests atomic.Int64
			l := linktest.Dial(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				if !agrees {
					r.Header.Del("Upgrade")
				}
				leader.Handler().ServeHTTP(w, r)
			}), link.Peer{NodeID: "n1"})

			sender := protocol.HeartbeatSender{Manager: l}
			defer sender.Close()

			for i := range uint64(beats) {
				resp, err := sender.Send(t.Context(), protocol.HeartbeatRequest{Applied: i})
				if err != nil || resp.Role != swarm.NodeRoleWorker || leader.Applied("n1") != i {
					t.Fatalf("heartbeat %d: got %+v, %v; applied %d", i, resp, err, leader.Applied("n1"))
				}
			}
			if got := requests.Load(); got != want {
				t.Errorf("got %d requests, want %d", got, want)
			}

			l.Stall()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()

			if _, err := sender.Send(ctx, protocol.HeartbeatRequest{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("on a stalled link: got %v, want a timeout", err)
			}

			l.Resume()
			if _, err := sender.Send(t.Context(), protocol.HeartbeatRequest{}); err != nil {
				t.Errorf("after the stall: %v", err)
			}

			node, _ := w.store.Snapshot().Node("n1")
			w.remove(node)
			if _, err := sender.Send(t.Context(), protocol.HeartbeatRequest{}); !protocol.IsRefused(err) {
				t.Errorf("a removed node got %v, want a refusal", err)
			}
		})
	}
}

func TestALargeSwarmAtRestGetsFewKeepAlives(t *testing.T) {
	tests := []struct {
		name   string
		nodes  int
		pauses bool
	}{
		{"a small swarm", 3, false},
		{"a large swarm", 100, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, append(workerIDs(tt.nodes), "m1")...)
				leader := w.startLeader()
				for _, id := range workerIDs(tt.nodes)[1:] {
					mustOpen(t, w.dial(leader, id))
				}

				s, err := openSession(t, w.dial(leader, "n0"), protocol.SessionRequest{})
				if err != nil {
					t.Fatal(err)
				}

				lastFrameAfter := func(d time.Duration) (last protocol.Frame) {
					time.Sleep(d)
					for synctest.Wait(); len(s.frames) > 0; {
						last = *<-s.frames
					}
					return last
				}
				if f := lastFrameAfter(4 * time.Second); (f.Pause > 0) != tt.pauses {
					t.Errorf("got a pause of %v, want one: %v", f.Pause, tt.pauses)
				}
				if f := lastFrameAfter(4 * time.Second); (f.Version == 0) != tt.pauses {
					t.Errorf("then got %+v, want no frame: %v", f, tt.pauses)
				}

				w.create(newTask("elsewhere", "n1", 0))
				if f := lastFrameAfter(time.Second); f.Version != w.store.Index() {
					t.Errorf("a second after a change: version %d, want %d", f.Version, w.store.Index())
				}
			})
		})
	}
}
