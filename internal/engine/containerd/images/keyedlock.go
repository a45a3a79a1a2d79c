package images

import (
	"sync"
)

// keyedLock is a set of mutexes, one per key. The zero value is ready to use.
type keyedLock struct {
	mu   sync.Mutex
	held map[string]*lockEntry
}

type lockEntry struct {
	sem  chan struct{} // capacity 1
	refs int           // holder plus waiters
}

// lock acquires the mutex for key, unless done is closed first. If ok, the caller must call release.
func (l *keyedLock) lock(key string, done <-chan struct{}) (release func(), ok bool) {
	l.mu.Lock()
	if l.held == nil {
		l.held = map[string]*lockEntry{}
	}

	entry := l.held[key]
	if entry == nil {
		entry = &lockEntry{sem: make(chan struct{}, 1)}
		l.held[key] = entry
	}

	entry.refs++
	l.mu.Unlock()

	unref := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		entry.refs--
		if entry.refs == 0 {
			delete(l.held, key)
		}
	}

	select {
	case entry.sem <- struct{}{}:
		return func() { <-entry.sem; unref() }, true
	case <-done:
		unref()
		return nil, false
	}
}
