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
	waiters [2][]chan struct{} // by priority; closing a channel grants a permit
}

// priority selects a queue of a priorityLimiter.
type priority int

const (
	priorityNormal priority = iota
	priorityUrgent
)

func newPriorityLimiter(n int) *priorityLimiter { return &priorityLimiter{free: n} }

// acquire waits for a permit. If it returns nil, the caller must call release.
func (l *priorityLimiter) acquire(ctx context.Context, prio priority) error {
	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return nil
	}

	ch := make(chan struct{})
	l.waiters[prio] = append(l.waiters[prio], ch)
	l.mu.Unlock()

	select {
	case <-ch:
		return nil
	case <-ctx.Done():
	}

	l.mu.Lock()
	i := slices.Index(l.waiters[prio], ch)
	if i >= 0 {
		l.waiters[prio] = slices.Delete(l.waiters[prio], i, i+1)
	}
	l.mu.Unlock()

	if i < 0 {
		l.release() // the permit was granted just as ctx was canceled
	}

	return context.Cause(ctx)
}

func (l *priorityLimiter) hasWaiters() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiters[priorityNormal])+len(l.waiters[priorityUrgent]) > 0
}

// release hands a permit to the next waiter, or frees it.
func (l *priorityLimiter) release() {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, prio := range []priority{priorityUrgent, priorityNormal} {
		if len(l.waiters[prio]) > 0 {
			close(l.waiters[prio][0])
			l.waiters[prio] = l.waiters[prio][1:]
			return
		}
	}

	l.free++
}
