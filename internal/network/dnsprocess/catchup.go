package dnsprocess

import (
	"maps"
	"sync"
	"time"
)

// catchUpTimeout is how long an answer waits for a daemon that may hang. musl repeats a query after 2.5 s.
const catchUpTimeout = 2 * time.Second

// catchUpTracker delays a container's answers while its load balancer lacks changes that the daemon has postponed.
// That is so only for a moment after a service gets a new task. Generations count within one connection.
type catchUpTracker struct {
	ask func(catchUp) // sends a request to the daemon; it may block

	mu        sync.Mutex
	postponed uint64
	applied   uint64            // to all containers
	asked     map[string]uint64 // by container ID
	caughtUp  map[string]uint64 // by container ID
	changed   chan struct{}     // closed and replaced by record
}

func newCatchUpTracker(ask func(catchUp)) *catchUpTracker {
	return &catchUpTracker{
		ask:      ask,
		asked:    map[string]uint64{},
		caughtUp: map[string]uint64{},
		changed:  make(chan struct{}),
	}
}

// record takes the generations from u, and releases the answers that have waited for them.
func (t *catchUpTracker) record(u update) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.postponed = max(t.postponed, u.Postponed)
	t.applied = max(t.applied, u.Applied)
	for _, c := range u.CaughtUp {
		t.caughtUp[c.Container] = max(t.caughtUp[c.Container], c.Generation)
	}

	isObsolete := func(_ string, generation uint64) bool { return generation <= t.applied }
	maps.DeleteFunc(t.asked, isObsolete)
	maps.DeleteFunc(t.caughtUp, isObsolete)

	close(t.changed)
	t.changed = make(chan struct{})
}

// await waits until a container has the changes that are postponed now, or for catchUpTimeout.
func (t *catchUpTracker) await(id string) {
	t.mu.Lock()
	want := catchUp{Container: id, Generation: t.postponed}
	t.mu.Unlock()

	deadline := time.Now().Add(catchUpTimeout)
	for changed := t.request(want); changed != nil; changed = t.request(want) {
		select {
		case <-changed:
		case <-time.After(time.Until(deadline)):
			t.record(update{CaughtUp: []catchUp{want}}) // so that later queries do not wait again
		}
	}
}

// request returns nil if want is reached. Otherwise it asks the daemon, once, and returns a channel to wait on.
func (t *catchUpTracker) request(want catchUp) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()

	if max(t.applied, t.caughtUp[want.Container]) >= want.Generation {
		return nil
	}

	if t.asked[want.Container] < want.Generation {
		t.asked[want.Container] = want.Generation
		go t.ask(want)
	}
	return t.changed
}
