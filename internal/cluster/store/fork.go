package store

import "shoal.dev/shoal/internal/cluster/once"

// Fork returns an independent copy of the store, for dry runs. The copy costs nothing until it is written to. Later
// writes to either store are invisible to the other.
func (s *Store) Fork() *Store {
	f := &Store{
		changed:   make(chan struct{}),
		halted:    make(chan struct{}),
		watchers:  map[*Watcher]struct{}{},
		interner:  s.interner,
		proposals: newProposalCache(),
	}

	s.mu.Lock()
	f.tables = s.tables.publish()
	f.index = s.index
	f.requests = once.HistoryAfter(s.index)
	f.clock = s.clock
	s.mu.Unlock()

	NewLocal(f)
	return f
}
