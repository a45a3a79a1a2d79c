package dispatch_test

import (
	"cmp"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/control/dispatch"
)

func TestDeafTime(t *testing.T) {
	const trouble = 90 * time.Second
	tests := []struct {
		name     string
		follower bool // has the node and the trouble
		crowded  bool
		delay    time.Duration // of each check
		want     time.Duration
	}{
		{"a leader that keeps up", false, false, 0, 0},
		{"a starved leader", false, false, time.Second, trouble},
		{"a leader that is still frozen", false, false, trouble + time.Second, trouble},
		{"a crowded leader", false, true, 0, trouble},
		{"a crowded follower", true, true, 0, trouble},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, "m1", "m2", "n1")
				var leader *dispatch.Server
				var toLeader http.RoundTripper
				if tt.follower {
					leader = w.startLeader()
					toLeader = w.dial(leader, "m2")
				}

				var troubled atomic.Bool
				s := dispatch.New(dispatch.Config{
					Store:  w.store,
					Leader: func() (http.RoundTripper, bool, error) { return toLeader, !tt.follower, nil },
					IsCrowded: func() bool {
						if troubled.Load() {
							time.Sleep(tt.delay)
						}
						return troubled.Load() && tt.crowded
					},
				})
				w.run(s)
				leader = cmp.Or(leader, s)
				leader.BecomeLeader()

				heartbeat(t, w.dial(s, "n1"), 0)
				synctest.Wait()
				troubled.Store(true)
				time.Sleep(trouble)
				if got := leader.DeafTime("n1"); (got - tt.want).Abs() > 3*time.Second {
					t.Errorf("got %v, want about %v", got, tt.want)
				}

				troubled.Store(false)
				time.Sleep(5 * time.Second)
				heartbeat(t, w.dial(s, "n1"), 0)
				time.Sleep(5 * time.Second)
				if got := leader.DeafTime("n1"); got != 0 {
					t.Errorf("for a node that dies afterwards: got %v, want 0", got)
				}
			})
		})
	}
}
