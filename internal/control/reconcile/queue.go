package reconcile

import (
	"time"

	"shoal.dev/shoal/internal/lib/order"
)

// queue holds one planner's work: dirty keys in the order they were marked, and timers for replanning. It is not safe
// for concurrent use.
type queue struct {
	planner Planner
	order   []Key
	dirty   map[Key]bool
	timers  timers
	// failures counts the consecutive rounds in which none of a key's groups committed.
	failures map[Key]int
	// notBefore holds the end of a key's backoff.
	notBefore map[Key]time.Time
}

func newQueue(p Planner) *queue {
	return &queue{
		planner:   p,
		dirty:     map[Key]bool{},
		timers:    timers{deadlines: map[Key]time.Time{}},
		failures:  map[Key]int{},
		notBefore: map[Key]time.Time{},
	}
}

func (q *queue) markDirty(keys ...Key) {
	for _, k := range keys {
		if !q.dirty[k] {
			q.dirty[k] = true
			q.order = append(q.order, k)
		}
	}
}

// takeReady dequeues the keys that are dirty or due. Keys in backoff stay queued.
func (q *queue) takeReady(now time.Time) []Key {
	q.markDirty(q.timers.popDue(now)...)
	var keys, deferred []Key
	for _, k := range q.order {
		if q.notBefore[k].After(now) {
			deferred = append(deferred, k)
			continue
		}

		keys = append(keys, k)
		delete(q.dirty, k)
		delete(q.notBefore, k)
	}

	q.order = deferred
	return keys
}

// recordOutcome marks the key dirty again if any of its groups failed. It backs off exponentially while none commit.
func (q *queue) recordOutcome(k Key, committed, failed int, now time.Time) {
	if failed == 0 || committed > 0 {
		delete(q.failures, k)
	}

	if failed == 0 {
		return
	}

	q.markDirty(k)
	if committed > 0 {
		return
	}

	n := q.failures[k]
	q.failures[k] = n + 1
	if n > 0 {
		q.notBefore[k] = now.Add(min(minConflictBackoff<<min(n-1, 16), maxConflictBackoff))
	}
}

// nextWake returns when a key will next be ready: now, the earliest timer or end of a backoff, or zero for never.
func (q *queue) nextWake(now time.Time) time.Time {
	next := q.timers.earliest()
	for _, k := range q.order {
		if t := q.notBefore[k]; t.After(now) {
			next = order.Earliest(next, t)
		} else {
			return now
		}
	}

	return next
}
