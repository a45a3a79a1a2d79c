package consensus

import (
	"sync"
	"time"
)

// drainTimeout bounds Close's wait for what raft has begun: a leader that hears no majority ends it within its lease.
const drainTimeout = 2 * time.Second

// futureTracker counts the futures that somebody waits for. Raft forgets those that wait in its queues when it shuts down, so
// whoever waits for one would do so for ever: Close lets them end first.
type futureTracker struct {
	mu       sync.Mutex
	count    int
	draining bool
	idle     chan struct{}
}

func newFutureTracker() *futureTracker { return &futureTracker{idle: make(chan struct{})} }

// begin is false once the end has begun.
func (f *futureTracker) begin() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.draining {
		return false
	}
	f.count++
	return true
}

func (f *futureTracker) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count--
	if f.count == 0 && f.draining {
		close(f.idle)
	}
}

// drain lets nothing begin any more and waits for what has begun. It is called once.
func (f *futureTracker) drain(timeout time.Duration) {
	f.mu.Lock()
	f.draining = true
	none := f.count == 0
	f.mu.Unlock()
	if none {
		return
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-f.idle:
	case <-timer.C:
	}
}
