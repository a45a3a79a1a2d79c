package store

import (
	"time"

	"shoal.dev/shoal/internal/once"
)

// Fork returns a store with the same records whose writes go nowhere else: for trying changes. It costs nothing until
// it is written to, and nothing that is applied to s later is in it.
func (s *Store) Fork() *Store {
	f := &Store{
		changed:   make(chan struct{}),
		watchers:  map[*Watcher]struct{}{},
		interner:  s.interner,
		proposals: newProposalCache(),
	}
	s.mu.Lock()
	f.tables = s.tables.publish()
	f.index = s.index
	f.entryTime = s.entryTime
	f.appliedAt = time.Now()
	f.requests = once.HistoryAfter(s.index)
	if !s.entryTime.IsZero() {
		f.entryTime = s.nowLocked()
	}
	s.mu.Unlock()

	NewLocal(f)
	return f
}
