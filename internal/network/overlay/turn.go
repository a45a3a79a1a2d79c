package overlay

import (
	"context"
	"sync"
	"sync/atomic"
)

// yieldingMutex is a lock that the comparison with the kernel, which can take a while on a node with many networks, gives back at once
// to whoever brings a change.
type yieldingMutex struct {
	mu           sync.Mutex
	waiters      atomic.Int32
	cancelHolder atomic.Pointer[context.CancelFunc]
}

// Lock has a comparison that is under way end soon.
func (m *yieldingMutex) Lock() {
	m.waiters.Add(1)
	if cancel := m.cancelHolder.Load(); cancel != nil {
		(*cancel)()
	}
	m.mu.Lock()
	m.waiters.Add(-1)
}

func (m *yieldingMutex) Unlock() { m.mu.Unlock() }

// runYielding runs a comparison with the lock held; its context ends when somebody else wants the lock, unless it is to be
// stubborn. It says whether it gave way.
func (m *yieldingMutex) runYielding(ctx context.Context, mustFinish bool, fn func(context.Context) error) (yielded bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if mustFinish {
		return false, fn(ctx)
	}

	fnCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	m.cancelHolder.Store(&cancel)
	defer m.cancelHolder.Store(nil)
	if m.waiters.Load() > 0 { // who came before the line above
		cancel()
	}

	err = fn(fnCtx)
	return err != nil && fnCtx.Err() != nil && ctx.Err() == nil, err
}
