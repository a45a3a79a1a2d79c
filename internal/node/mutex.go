package node

import (
	"sync"
)

// yieldingMutex is a mutex that may be held while waiting for other nodes. A goroutine blocked on it, unlike one
// blocked on a sync.Mutex, lets the fake clock of testing/synctest advance. The zero value is unlocked.
type yieldingMutex struct {
	once sync.Once
	held chan struct{}
}

func (m *yieldingMutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

func (m *yieldingMutex) Unlock() { <-m.held }
