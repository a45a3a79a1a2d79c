package overlay

import (
	"context"
	"sync"
	"sync/atomic"
)

// turn is a lock that the comparison with the kernel, which can take a while on a node with many networks, gives back at once
// to whoever brings a change.
type turn struct {
	mu      sync.Mutex
	waiting atomic.Int32
	giveWay atomic.Pointer[context.CancelFunc]
}

// Lock has a comparison that is under way end soon.
func (t *turn) Lock() {
	t.waiting.Add(1)
	if end := t.giveWay.Load(); end != nil {
		(*end)()
	}
	t.mu.Lock()
	t.waiting.Add(-1)
}

func (t *turn) Unlock() { t.mu.Unlock() }

// compare runs a comparison with the lock held; its context ends when somebody else wants the lock, unless it is to be
// stubborn. It says whether it gave way.
func (t *turn) compare(ctx context.Context, stubborn bool, fn func(context.Context) error) (gaveWay bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if stubborn {
		return false, fn(ctx)
	}

	mine, end := context.WithCancel(ctx)
	defer end()
	t.giveWay.Store(&end)
	defer t.giveWay.Store(nil)
	if t.waiting.Load() > 0 { // who came before the line above
		end()
	}

	err = fn(mine)
	return err != nil && mine.Err() != nil && ctx.Err() == nil, err
}
