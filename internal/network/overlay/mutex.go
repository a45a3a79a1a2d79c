package overlay

import (
	"context"
	"sync"
	"sync/atomic"
)

// yieldingMutex is a mutex that background work gives up on demand. It keeps the periodic reconcile, which is slow on
// a node with many networks, from delaying real changes.
type yieldingMutex struct {
	mu           sync.Mutex
	waiters      atomic.Int32
	cancelHolder atomic.Pointer[context.CancelFunc]
}

// Lock cancels the function that runYielding is running, if any, and acquires the mutex.
func (m *yieldingMutex) Lock() {
	m.waiters.Add(1)
	if cancel := m.cancelHolder.Load(); cancel != nil {
		(*cancel)()
	}

	m.mu.Lock()
	m.waiters.Add(-1)
}

func (m *yieldingMutex) Unlock() { m.mu.Unlock() }

// runYielding calls fn with the mutex held. Unless mustFinish is set, a call of Lock cancels fn's context. It reports
// whether fn failed after such a cancellation.
func (m *yieldingMutex) runYielding(
	ctx context.Context,
	mustFinish bool,
	fn func(context.Context) error,
) (yielded bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if mustFinish {
		return false, fn(ctx)
	}

	fnCtx, cancel := context.WithCancel(ctx)
	defer cancel()

	m.cancelHolder.Store(&cancel)
	defer m.cancelHolder.Store(nil)
	if m.waiters.Load() > 0 { // a waiter called Lock before cancelHolder was set
		cancel()
	}

	err = fn(fnCtx)
	return err != nil && fnCtx.Err() != nil && ctx.Err() == nil, err
}
