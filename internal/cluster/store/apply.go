package store

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
)

// Result is the outcome of applying a log entry.
type Result struct {
	// Index is the entry's log index.
	Index uint64
	// Groups holds each group's outcome: nil or a [*ConflictError].
	Groups []error
	// Err is set if this entry or an earlier one could not be decoded. None of it was applied then; see [Store.Err].
	Err error
}

// decodedEntry is the content of a log entry.
type decodedEntry struct {
	At      time.Time
	Request string // see [once.WriterID]
	Groups  []Group
}

// Apply applies an encoded entry. The log's owner must pass each entry to it or to [Store.ApplyAll] once, in order.
func (s *Store) Apply(index uint64, data []byte) *Result {
	return s.ApplyAll([]Entry{{index, data}})[0]
}

// Entry is an encoded entry of the log.
type Entry struct {
	Index uint64
	Data  []byte
}

// ApplyAll applies consecutive entries as if one by one, but readers see only the state after the last.
func (s *Store) ApplyAll(entries []Entry) []*Result {
	decoded, results := s.decodeEntries(entries)

	s.mu.Lock()
	defer s.mu.Unlock()

	t := s.tables.forWriting()
	deltas := loadDeltas{}

	var last *Result
	redated := false
	changes := 0
	for _, e := range decoded {
		if e != nil {
			for _, g := range e.Groups {
				changes += len(g.Changes)
			}
		}
	}

	events := make([]Event, 0, changes)
	for i, e := range decoded {
		if e == nil && s.haltErr == nil {
			s.haltErr = results[i].Err
			close(s.halted)
		}

		if s.haltErr != nil {
			results[i].Err = s.haltErr
			continue
		}

		if s.clock.observe(e.At) {
			redateRecords(t, e.At)
			redated = true
		}

		last = results[i]
		last.Groups = make([]error, len(e.Groups))
		for k, g := range e.Groups {
			old, err := checkVersions(t, g)
			if err != nil {
				last.Groups[k] = err
				continue
			}

			for n, c := range g.Changes {
				if n > 0 { // an earlier change of the group may have written the same record
					old = t.get(c.Kind, c.ID)
				}

				ev := applyChange(t, last.Index, e.At, c, old)
				deltas.replace(ev.Old, ev.New)
				events = append(events, ev)
			}
		}

		if e.Request != "" && !slices.ContainsFunc(last.Groups, func(err error) bool { return err != nil }) {
			s.requests.Record(last.Index, e.Request)
		}
	}

	if last == nil {
		return results
	}

	if redated {
		events = []Event{{Reset: true}}
	}

	deltas.applyTo(t)
	s.tables = t
	s.advanceLocked(last.Index)
	s.notifyLocked(last.Index, events)
	return results
}

// Err returns the error of the first entry that could not be decoded, or nil. The store applies nothing from that
// entry on, because its records would differ from those of the managers that could read it.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.haltErr
}

// Halted returns a channel that is closed once [Store.Err] is not nil.
func (s *Store) Halted() <-chan struct{} { return s.halted }

// decodeEntries decodes entries in parallel. An undecodable entry is left nil, with the error in its result.
func (s *Store) decodeEntries(entries []Entry) ([]*decodedEntry, []*Result) {
	decoded := make([]*decodedEntry, len(entries))
	results := make([]*Result, len(entries))

	var workers errgroup.Group
	workers.SetLimit(runtime.GOMAXPROCS(0))
	for i, e := range entries {
		results[i] = &Result{Index: e.Index}
		decoded[i] = s.proposals.take(e.Data)
		if decoded[i] != nil {
			continue
		}

		read := func() (err error) {
			decoded[i], err = decodeEntry(e.Data, s.interner)
			if err != nil {
				results[i].Err = fmt.Errorf("entry %d of the swarm's log cannot be read: %w", e.Index, err)
			}

			return nil // keep decoding the other entries
		}

		if len(entries) == 1 {
			_ = read()
		} else {
			workers.Go(read)
		}
	}

	_ = workers.Wait()
	return decoded, results
}

// Advance moves the store's index past a log entry that carries no changes, such as one of Raft's own.
func (s *Store) Advance(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if index > s.index && s.haltErr == nil {
		s.advanceLocked(index)
	}
}

func (s *Store) advanceLocked(index uint64) {
	s.index = index
	close(s.changed)
	s.changed = make(chan struct{})
}

// checkVersions compares the versions that g expects with the stored ones. It returns the stored record of the first
// change, which saves the caller a lookup.
func checkVersions(t *tables, g Group) (first cluster.Object, err error) {
	for i, c := range g.Changes {
		old := t.get(c.Kind, c.ID)
		if i == 0 {
			first = old
		}

		var spec, state uint64
		if old != nil {
			spec, state = old.GetMeta().Version.Index, *old.GetStateVersion()
		}

		if (c.Delete || c.Parts&PartSpec != 0) && spec != c.Expect {
			return nil, &ConflictError{c.Kind, c.ID, c.Expect, spec}
		}

		creates := old == nil && c.Parts&PartSpec != 0
		if c.Delete || c.Parts&PartState == 0 || creates {
			continue
		}
		if old == nil || state != c.ExpectState {
			return nil, &ConflictError{c.Kind, c.ID, c.ExpectState, state}
		}
	}

	return first, nil
}

// applyChange replaces old, which may be nil, according to c. The change's group must have passed checkVersions.
func applyChange(t *tables, index uint64, at time.Time, c Change, old cluster.Object) Event {
	if c.Delete {
		t.remove(old)
		return Event{Kind: c.Kind, ID: c.ID, Old: old}
	}

	o := c.Value
	meta := o.GetMeta()
	switch {
	case old == nil:
		meta.CreatedAt, meta.UpdatedAt = at, at
		meta.Version.Index = index
		*o.GetStateVersion() = index
	case c.Parts == PartState:
		merged := cluster.ShallowCopy(old)
		merged.MergeState(o)
		*merged.GetStateVersion() = index
		o = merged
	case c.Parts == PartSpec:
		o.MergeState(old)
		*o.GetStateVersion() = *old.GetStateVersion()
		meta.CreatedAt = old.GetMeta().CreatedAt
		meta.UpdatedAt = at
		meta.Version.Index = index
	default:
		*o.GetStateVersion() = index
		meta.CreatedAt = old.GetMeta().CreatedAt
		meta.UpdatedAt = at
		meta.Version.Index = index
	}

	t.put(old, o)
	return Event{
		Kind: c.Kind,
		ID:   c.ID,
		Old:  old,
		New:  o,
	}
}
