package node

import (
	"sync"
)

// yieldingMutex is a mutex that may be held while waiting for other nodes. Unlike with sync.Mutex, a goroutine
// blocked on it lets time advance in a synctest bubble. The zero value is unlocked.
type yieldingMutex struct {
	once sync.Once
	held chan struct{}
}

func (l *yieldingMutex) Lock() {
	l.once.Do(func() { l.held = make(chan struct{}, 1) })
	l.held <- struct{}{}
}

func (l *yieldingMutex) Unlock() { <-l.held }
