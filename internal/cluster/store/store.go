// Package store keeps a manager's replica of the swarm's records in memory.
//
// Its only decision is whether a group of changes applies, which it makes by comparing expected and stored versions.
// It owns the records, their indexes, their encoding and swarm time. It never talks to Raft: writes go through a
// [Proposer], and the log's owner calls [Store.Apply], [Snapshot.Persist] and [Store.Restore]. Apply is
// deterministic: its result depends on no clock, randomness or policy.
//
// Values read from the store are immutable; modify a Clone. All methods are safe for concurrent use.
package store

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
)

// Proposer commits an encoded entry to the swarm's log.
type Proposer interface {
	// Propose waits until this manager has applied the entry and returns the result of [Store.Apply]. After
	// ErrNotLeader nothing was written. After any other error the outcome is unknown.
	Propose(ctx context.Context, entry []byte) (*Result, error)
}

// ErrNotLeader is returned by a [Proposer] on a manager that is not the leader. Nothing was written.
var ErrNotLeader = errors.New("this manager is not the leader of the swarm")

// ErrTooLarge is returned by [Store.Propose] for an entry over the size limit. Nothing was written.
var ErrTooLarge = errors.New("the change is too large")

const (
	// maxUpdateAttempts limits how often Update runs its function. Each conflict means that another writer won, so
	// this many writers of one record all succeed, as when stacks create their networks at the same moment.
	maxUpdateAttempts = 200
	// maxRepeatedConflicts limits the attempts that meet the same conflict as the one before, which no writer explains.
	maxRepeatedConflicts = 4
)

// maxEntryBytes limits the size of an entry. A larger one would delay Raft's heartbeats on a slow network.
const maxEntryBytes = 4 << 20

// Store is one manager's replica.
type Store struct {
	mu        sync.Mutex // guards the fields below and serializes Apply and Restore
	tables    *tables    // as of the last applied entry
	index     uint64     // last applied entry
	clock     swarmClock
	changed   chan struct{} // closed and replaced when index changes
	haltErr   error         // see Err
	halted    chan struct{} // closed when haltErr is set
	watchers  map[*Watcher]struct{}
	requests  once.History
	interner  *interner      // has its own lock
	proposals *proposalCache // has its own lock

	proposerMu sync.RWMutex
	proposer   Proposer
}

// New returns an empty store without a proposer.
func New() *Store {
	return &Store{
		tables:    newTables(),
		changed:   make(chan struct{}),
		halted:    make(chan struct{}),
		watchers:  map[*Watcher]struct{}{},
		interner:  newInterner(maxInterned),
		proposals: newProposalCache(),
	}
}

// SetProposer sends future writes to p.
func (s *Store) SetProposer(p Proposer) {
	s.proposerMu.Lock()
	defer s.proposerMu.Unlock()
	s.proposer = p
}

// Index returns the index of the last applied entry.
func (s *Store) Index() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index
}

// WaitIndex waits until the store has applied the entry at index.
func (s *Store) WaitIndex(ctx context.Context, index uint64) error {
	for {
		s.mu.Lock()
		have, ch := s.index, s.changed
		s.mu.Unlock()

		if have >= index {
			return nil
		}

		select {
		case <-ch:
		case <-ctx.Done():
			return fmt.Errorf("waiting for entry %d of the swarm's log (this manager has %d): %w",
				index, have, context.Cause(ctx))
		}
	}
}

// Snapshot returns a consistent view of all records. It is cheap to take and to keep.
func (s *Store) Snapshot() *Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshotLocked()
}

func (s *Store) snapshotLocked() *Snapshot {
	return &Snapshot{tables: s.tables.publish(), index: s.index, entryTime: s.clock.entryTime}
}

// Update runs fn in a transaction and commits its writes as one group. After a conflict it runs fn again on the
// current records, so fn must have no side effects. It returns the index of the new entry, or of the last applied
// entry if fn wrote nothing. If fn fails, Update writes nothing and returns the error as is.
func (s *Store) Update(ctx context.Context, fn func(*Tx) error) (uint64, error) {
	var conflict error
	for attempts, repeats := 0, 0; attempts < maxUpdateAttempts && repeats < maxRepeatedConflicts; attempts++ {
		tx := s.beginTx()
		if err := fn(tx); err != nil {
			return 0, err
		}
		if len(tx.changes) == 0 {
			return tx.index, nil
		}

		index, errs, err := s.Propose(ctx, []Group{{Changes: tx.changes}})
		if err != nil {
			return 0, err
		}
		if errs[0] == nil {
			return index, nil
		}

		if reflect.DeepEqual(conflict, errs[0]) {
			repeats++
		}
		conflict = errs[0]
	}

	return 0, fmt.Errorf("update out of sequence: %w", conflict)
}

// Propose commits groups of changes in one entry. Each group applies atomically and independently of the others. errs
// holds each group's outcome: nil or a [*ConflictError].
func (s *Store) Propose(ctx context.Context, groups []Group) (index uint64, errs []error, err error) {
	s.proposerMu.RLock()
	p := s.proposer
	s.proposerMu.RUnlock()

	if p == nil {
		return 0, nil, ErrNotLeader
	}

	entry := &decodedEntry{At: s.Now(), Request: once.WriterID(ctx), Groups: groups}
	data, decoded, err := encodeEntry(entry, s.interner)
	if err != nil {
		return 0, nil, err
	}
	if len(data) > maxEntryBytes {
		return 0, nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(data), maxEntryBytes)
	}

	s.proposals.add(data, decoded)
	r, err := p.Propose(ctx, data)
	s.proposals.take(data) // if the entry is applied later after all, it is decoded
	if err != nil {
		return 0, nil, err
	}
	if r.Err != nil {
		return 0, nil, r.Err
	}

	return r.Index, r.Groups, nil
}

// ConflictError reports that a record's version differs from the one a change expected.
type ConflictError struct {
	Kind     cluster.Kind
	ID       string
	Expected uint64 // 0: the record was expected not to exist
	Actual   uint64 // 0: it does not exist
}

func (e *ConflictError) Error() string {
	switch {
	case e.Expected == 0:
		return fmt.Sprintf("%s %s exists already", e.Kind, e.ID)
	case e.Actual == 0:
		return fmt.Sprintf("%s %s is gone", e.Kind, e.ID)
	}
	return fmt.Sprintf("%s %s is at version %d, not %d", e.Kind, e.ID, e.Actual, e.Expected)
}

// Applied reports whether an attempt of the request was applied; see [once.History.Applied].
func (s *Store) Applied(r once.Request) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.requests.Applied(r)
}
