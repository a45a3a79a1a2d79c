package console

import (
	"context"
	"slices"
	"sync"
)

const (
	maxActions = 4
	// maxActionsEach keeps one person's slow deploys from blocking other users.
	maxActionsEach = maxActions / 2
)

// actionSlots limits the actions that run at a time. Each holds a dry run, and may run a process.
type actionSlots struct {
	mu      sync.Mutex
	holders []string      // by identityOf, with an entry for each action
	freed   chan struct{} // closed and replaced by release
}

// acquire waits for a slot, and reports whether it got one before ctx ended.
func (s *actionSlots) acquire(ctx context.Context, who string) bool {
	for {
		freed, ok := s.tryAcquire(who)
		if ok {
			return true
		}

		select {
		case <-freed:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *actionSlots) tryAcquire(who string) (freed <-chan struct{}, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	own := slices.DeleteFunc(slices.Clone(s.holders), func(holder string) bool { return holder != who })
	if len(s.holders) >= maxActions || len(own) >= maxActionsEach {
		return s.freed, false
	}

	s.holders = append(s.holders, who)
	return nil, true
}

func (s *actionSlots) release(who string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	i := slices.Index(s.holders, who)
	s.holders = slices.Delete(s.holders, i, i+1)
	close(s.freed)
	s.freed = make(chan struct{})
}
