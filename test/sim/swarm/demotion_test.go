//go:build !race

package swarm

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// No leader contacts a manager that was removed from the Raft group, so it must ask. Until then its agent has only its
// own manager to talk to, and the node is down.
func TestALeaderDemotedWhileCutOffSoonBecomesAWorker(t *testing.T) {
	for _, cut := range []time.Duration{8 * time.Second, 17 * time.Second} {
		runScenario(t, 3, 0, func(t *testing.T, w *world) {
			w.mustSettle(t)
			h := w.waitForLeader(t)

			var ps []path
			for _, o := range w.hosts {
				if o != h {
					ps = append(ps, path{o.ip, h.ip}, path{h.ip, o.ip})
				}
			}

			healed := make(chan struct{})
			go func() {
				defer close(healed)
				w.cutFor(cut, ps)
			}()
			advanceTime(4 * time.Second)
			if !w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }) {
				t.Fatal("it cannot be demoted")
			}

			<-healed
			healedAt := time.Now()
			for !w.isWorker(h) && time.Since(healedAt) < time.Minute {
				advanceTime(100 * time.Millisecond)
			}
			if took := time.Since(healedAt); took > 6*time.Second { // in simulated time
				t.Errorf("after a cut of %s, it became a worker in %s, want 6s", cut, took)
			}
			w.mustSettle(t)
		})
	}
}
