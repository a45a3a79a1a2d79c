package store

import (
	"context"
	"sync"
)

// Local is a [Proposer] without a log: it applies entries directly to one store. It serves forks, offline recovery,
// tests and the simulator.
type Local struct {
	store *Store
	mu    sync.Mutex // held while entries are applied

	queueMu sync.Mutex
	queue   []*queuedEntry
}

// queuedEntry is an entry waiting to be applied. As in Raft, entries that arrive during one batch form the next.
type queuedEntry struct {
	data   []byte
	result *Result // nil until applied
}

// NewLocal creates a Local and installs it as the proposer of s.
func NewLocal(s *Store) *Local {
	l := &Local{store: s}
	s.SetProposer(l)
	return l
}

// Propose applies the entry.
func (l *Local) Propose(ctx context.Context, entry []byte) (*Result, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	queued := &queuedEntry{data: entry}
	l.queueMu.Lock()
	l.queue = append(l.queue, queued)
	l.queueMu.Unlock()

	l.mu.Lock()
	defer l.mu.Unlock()

	if queued.result == nil {
		l.applyQueue()
	}

	return queued.result, nil
}

func (l *Local) applyQueue() {
	l.queueMu.Lock()
	batch := l.queue
	l.queue = nil
	l.queueMu.Unlock()

	entries := make([]Entry, len(batch))
	for i, queued := range batch {
		entries[i] = Entry{l.store.Index() + 1 + uint64(i), queued.data}
	}

	for i, r := range l.store.ApplyAll(entries) {
		batch[i].result = r
	}
}
