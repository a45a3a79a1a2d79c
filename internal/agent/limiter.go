package agent

import (
	"context"
	"slices"
	"sync"
)

// priorityLimiter is a semaphore that serves urgent waiters first. Starts are urgent and creations are not, so the
// first tasks of a large batch run without waiting for the rest to be created.
type priorityLimiter struct {
	mu      sync.Mutex
	free    int
	waiters [2][]chan struct{} // normal and urgent waiters; closing a channel grants a permit
}

func newPriorityLimiter(n int) *priorityLimiter { return &priorityLimiter{free: n} }

// acquire waits for a permit. If it returns nil, the caller must call release.
func (l *priorityLimiter) acquire(ctx context.Context, urgent bool) error {
	priority := 0
	if urgent {
		priority = 1
	}

	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return nil
	}

	ch := make(chan struct{})
	l.waiters[priority] = append(l.waiters[priority], ch)
	l.mu.Unlock()

	select {
	case <-ch:
		return nil
	case <-ctx.Done():
	}

	l.mu.Lock()
	i := slices.Index(l.waiters[priority], ch)
	if i >= 0 {
		l.waiters[priority] = slices.Delete(l.waiters[priority], i, i+1)
	}
	l.mu.Unlock()

	if i < 0 {
		l.release() // the permit was granted just as ctx was canceled
	}

	return context.Cause(ctx)
}

// release hands a permit to the next waiter, or frees it.
func (l *priorityLimiter) release() {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, priority := range []int{1, 0} {
		if len(l.waiters[priority]) > 0 {
			close(l.waiters[priority][0])
			l.waiters[priority] = l.waiters[priority][1:]
			return
		}
	}

	l.free++
}
