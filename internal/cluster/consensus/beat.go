package consensus

import (
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// beatsPerTimeout is how many heartbeats a follower gets per heartbeat timeout. It is the fewest that Raft would send.
const beatsPerTimeout = 5

// beatGate makes the heartbeats to all members leave together, at the ticks of one period. Raft sends each after a
// random half to whole period, which wakes an idle leader more often, and once for each follower.
//
// Raft's own timers would still wake it. So [Consensus.watchLeader] asks for a heartbeat at every tick, which Raft
// passes to the gate as soon as the previous one is answered.
type beatGate struct {
	period time.Duration // 0 lets every heartbeat pass

	mu     sync.Mutex
	urgent int           // the callers of hurry that are not done
	opened chan struct{} // nil without waiters
}

// wait blocks until the first tick after the member's previous heartbeat, or until one is urgent.
func (g *beatGate) wait(previous time.Time, cancel <-chan struct{}) {
	left := time.Until(previous.Add(wait.UntilTick(previous, g.period)))

	g.mu.Lock()
	if left <= 0 || g.urgent > 0 {
		g.mu.Unlock()
		return
	}

	if g.opened == nil {
		g.opened = make(chan struct{})
	}
	opened := g.opened
	g.mu.Unlock()

	select {
	case <-opened:
	case <-time.After(left):
	case <-cancel:
	}
}

// hurry ends all waits, and lets heartbeats pass until done is called.
func (g *beatGate) hurry() (done func()) {
	g.mu.Lock()
	g.urgent++
	g.mu.Unlock()

	g.open()
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.urgent--
	}
}

// open ends all waits.
func (g *beatGate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
}
