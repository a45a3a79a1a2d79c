package agent

import (
	"context"
	"slices"
	"sync"
	"time"
)

// permitTimeout is how long a call counts as using the CPU. A longer one is waiting, as for a dead NFS server.
const permitTimeout = 10 * time.Second

// priorityLimiter limits concurrent engine calls, and serves urgent waiters first. Starts are urgent and creations are
// not, so the first tasks of a large batch run without waiting for the rest to be created.
//
// A call that exceeds permitTimeout counts only against its own service, so that it does not hold up the others.
type priorityLimiter struct {
	limit int

	mu      sync.Mutex
	active  int            // calls within permitTimeout
	calls   map[string]int // all calls, by service ID
	waiters [2][]*permit   // by priority
}

// priority selects a queue of a priorityLimiter.
type priority int

const (
	priorityNormal priority = iota
	priorityUrgent
)

// permit is one call's turn. The limiter's mutex guards its fields.
type permit struct {
	service string
	granted chan struct{}
	expiry  *time.Timer // nil until it is granted
	active  bool
}

func newPriorityLimiter(n int) *priorityLimiter {
	return &priorityLimiter{limit: n, calls: map[string]int{}}
}

// acquire waits for a permit for a task of the service. Unless it fails, the caller must call release.
func (l *priorityLimiter) acquire(ctx context.Context, service string, prio priority) (release func(), err error) {
	p := &permit{service: service, granted: make(chan struct{})}
	release = func() { l.release(p, prio) }

	l.mu.Lock()
	l.waiters[prio] = append(l.waiters[prio], p)
	l.grantLocked()
	l.mu.Unlock()

	select {
	case <-p.granted:
		return release, nil
	case <-ctx.Done():
		release()
		return nil, context.Cause(ctx)
	}
}

// grantLocked hands the free permits to waiters.
func (l *priorityLimiter) grantLocked() {
	hasRoom := func(p *permit) bool { return l.calls[p.service] < l.limit }
	for _, prio := range []priority{priorityUrgent, priorityNormal} {
		for l.active < l.limit {
			i := slices.IndexFunc(l.waiters[prio], hasRoom)
			if i < 0 {
				break
			}

			p := l.waiters[prio][i]
			l.waiters[prio] = slices.Delete(l.waiters[prio], i, i+1)
			l.active++
			l.calls[p.service]++
			p.active = true
			p.expiry = time.AfterFunc(permitTimeout, func() { l.expire(p) })
			close(p.granted)
		}
	}
}

func (l *priorityLimiter) expire(p *permit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deactivateLocked(p)
}

// release ends a call, or the wait for its permit.
func (l *priorityLimiter) release(p *permit, prio priority) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if p.expiry == nil {
		l.waiters[prio] = slices.DeleteFunc(l.waiters[prio], func(w *permit) bool { return w == p })
		return
	}

	p.expiry.Stop()
	l.calls[p.service]--
	if l.calls[p.service] == 0 {
		delete(l.calls, p.service)
	}

	l.deactivateLocked(p)
}

func (l *priorityLimiter) deactivateLocked(p *permit) {
	if p.active {
		p.active = false
		l.active--
	}
	l.grantLocked()
}

// countCalls returns the number of calls that use the CPU or wait for a permit.
func (l *priorityLimiter) countCalls() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.active + len(l.waiters[priorityNormal]) + len(l.waiters[priorityUrgent])
}
