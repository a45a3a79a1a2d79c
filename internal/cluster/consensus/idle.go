package consensus

import (
	"sync"
	"time"
)

// idleGate holds back the requests that would tell a follower nothing new. Raft repeats its commit index after every
// commit timeout, for ever, which would be most of an idle manager's work. Heartbeats do not pass through the gate.
type idleGate struct {
	// limit is the longest wait. A follower that has restarted unnoticed needs the commit index again.
	limit time.Duration

	mu     sync.Mutex
	last   uint64        // the newest entry of the log
	opened chan struct{} // nil without waiters
}

// wait blocks while index is the newest entry of the log, until open is called or the limit has passed.
func (g *idleGate) wait(index uint64, cancel <-chan struct{}) {
	g.mu.Lock()
	if index != g.last {
		g.mu.Unlock()
		return
	}

	if g.opened == nil {
		g.opened = make(chan struct{})
	}
	opened := g.opened
	g.mu.Unlock()

	limit := time.NewTimer(g.limit)
	defer limit.Stop()

	select {
	case <-opened:
	case <-limit.C:
	case <-cancel:
	}
}

// advance records the newest entry of the log and ends all waits.
func (g *idleGate) advance(last uint64) {
	g.mu.Lock()
	g.last = last
	g.mu.Unlock()

	g.open()
}

// open ends all waits.
func (g *idleGate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
}
