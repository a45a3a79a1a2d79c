package consensus

import (
	"sync"
	"time"
)

// drainTimeout limits how long Close waits for pending futures. A leader without a quorum fails them within its
// lease.
const drainTimeout = 2 * time.Second

// futureTracker counts the Raft futures that goroutines are waiting on. Raft abandons queued futures at shutdown,
// which would block those goroutines forever, so Close drains them first.
type futureTracker struct {
	mu       sync.Mutex
	count    int
	draining bool
	idle     chan struct{}
}

func newFutureTracker() *futureTracker { return &futureTracker{idle: make(chan struct{})} }

// begin registers a future. It returns false once drain has been called.
func (f *futureTracker) begin() bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.draining {
		return false
	}

	f.count++
	return true
}

// end unregisters a future that has resolved.
func (f *futureTracker) end() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.count--
	if f.count == 0 && f.draining {
		close(f.idle)
	}
}

// drain rejects new futures and waits for the pending ones. It must be called only once.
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
