package store

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
)

// Part is a bit set that selects the parts of a record that a change writes.
type Part uint8

// The parts of a record, see package cluster.
const (
	PartSpec  Part = 1
	PartState Part = 2
)

// Change writes or deletes one record. Build one with [Create], [PutSpec], [PutState], [PutBoth] or [Delete]. They
// take the expected versions from the record, so it must be a clone of the one that was read.
type Change struct {
	Kind cluster.Kind
	ID   string
	// Delete removes the record.
	Delete bool
	// Parts selects the parts to write. A creation writes both.
	Parts Part
	// Expect is the spec version that the stored record must have, or 0 if it must not exist. It is checked for a
	// deletion and when Parts includes PartSpec.
	Expect uint64
	// ExpectState is the state version that the stored record must have. It is checked when Parts includes PartState,
	// except for a creation.
	ExpectState uint64
	// Value is the record; nil for Delete.
	Value cluster.Object
}

// Group is a set of changes that apply together or not at all.
type Group struct {
	Changes []Change
	// Why describes the group's purpose for logs and traces. It is not stored.
	Why string
}

// Create returns a change that creates a record, which must not exist yet.
func Create(o cluster.Object) Change {
	return Change{
		Kind:  o.Kind(),
		ID:    o.Key(),
		Parts: PartSpec | PartState,
		Value: o,
	}
}

// PutSpec returns a change that writes a record's spec part.
func PutSpec(o cluster.Object) Change { return putParts(o, PartSpec) }

// PutState returns a change that writes a record's state part.
func PutState(o cluster.Object) Change { return putParts(o, PartState) }

// PutBoth returns a change that writes both parts of a record.
func PutBoth(o cluster.Object) Change { return putParts(o, PartSpec|PartState) }

func putParts(o cluster.Object, p Part) Change {
	return Change{
		Kind:        o.Kind(),
		ID:          o.Key(),
		Parts:       p,
		Value:       o,
		Expect:      o.GetMeta().Version.Index,
		ExpectState: *o.GetStateVersion(),
	}
}

// Delete returns a change that removes a record if its spec version is still that of o.
func Delete(o cluster.Object) Change {
	return Change{
		Kind:   o.Kind(),
		ID:     o.Key(),
		Delete: true,
		Expect: o.GetMeta().Version.Index,
	}
}

// String describes the change in one line.
func (c Change) String() string {
	switch {
	case c.Delete:
		return fmt.Sprintf("delete %s %s", c.Kind, c.ID)
	case c.Expect == 0 && c.Parts&PartSpec != 0:
		return fmt.Sprintf("create %s %s", c.Kind, c.ID)
	}
	parts := [...]string{"", "spec", "state", "spec+state"}[c.Parts&3]
	return fmt.Sprintf("write %s of %s %s", parts, c.Kind, c.ID)
}

// Result is the outcome of applying a log entry.
type Result struct {
	// Index is the entry's log index.
	Index uint64
	// Groups holds each group's outcome: nil or a [*ConflictError].
	Groups []error
	// Err is set if the entry could not be decoded, in which case none of it was applied.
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
	var at time.Time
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
		if e == nil {
			continue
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

		if e.At.After(at) {
			at = e.At
		}
	}

	if last == nil {
		return results
	}

	deltas.applyTo(t)
	s.tables = t
	s.advanceLocked(last.Index, at)
	s.notifyLocked(last.Index, events)
	return results
}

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
	if index > s.index {
		s.advanceLocked(index, s.entryTime)
	}
}

func (s *Store) advanceLocked(index uint64, at time.Time) {
	s.index = index
	if at.After(s.entryTime) {
		s.entryTime, s.appliedAt = at, time.Now()
	}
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
		if c.Delete || c.Parts&PartState == 0 || old == nil && c.Parts&PartSpec != 0 {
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
		merged := cluster.Fork(old)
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
