package agent

import (
	"context"
	"slices"
	"sync"
)

// priorityLimiter bounds what is done at the same time. Who is urgent goes before who is not, so that of many tasks the first
// run early: a start is urgent, a creation is not.
type priorityLimiter struct {
	mu      sync.Mutex
	free    int
	waiters [2][]chan struct{} // by urgency; a channel is closed when its waiter has a slot
}

func newPriorityLimiter(n int) *priorityLimiter { return &priorityLimiter{free: n} }

// acquire waits for a slot. With a nil error the caller releases it.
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
		l.release() // it came at the same moment
	}

	return context.Cause(ctx)
}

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
