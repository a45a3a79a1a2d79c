package images

import (
	"sync"
)

// keyedLock lets one caller a key pass at a time. The zero value is ready.
type keyedLock struct {
	mu   sync.Mutex
	held map[string]*lockEntry
}

type lockEntry struct {
	sem  chan struct{} // of size 1
	refs int
}

// lock waits for its turn, or for done. release must be called if ok.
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
