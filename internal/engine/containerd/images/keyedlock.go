package images

import (
	"sync"
)

// keyedLock lets one caller a key pass at a time. The zero value is ready.
type keyedLock struct {
	mu   sync.Mutex
	held map[string]*keyed
}

type keyed struct {
	turn  chan struct{} // of size 1
	users int
}

// lock waits for its turn, or for done. release must be called if ok.
func (l *keyedLock) lock(key string, done <-chan struct{}) (release func(), ok bool) {
	l.mu.Lock()
	if l.held == nil {
		l.held = map[string]*keyed{}
	}

	k := l.held[key]
	if k == nil {
		k = &keyed{turn: make(chan struct{}, 1)}
		l.held[key] = k
	}

	k.users++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if k.users--; k.users == 0 {
			delete(l.held, key)
		}
	}
	select {
	case k.turn <- struct{}{}:
		return func() { <-k.turn; leave() }, true
	case <-done:
		leave()
		return nil, false
	}
}
