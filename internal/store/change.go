package store

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
)

// Part says which part of a record a change writes.
type Part uint8

// The parts of a record, see package cluster.
const (
	PartSpec  Part = 1
	PartState Part = 2
)

// Change writes or deletes one record. Make one with [Create], [PutSpec], [PutState], [PutBoth] or [Delete]: they take
// the expected versions from the record, which therefore must be a clone of the one that was read.
type Change struct {
	Kind cluster.Kind
	ID   string
	// Delete removes the record; Expect is its specification's version.
	Delete bool
	// Parts are the parts that are written; a creation writes both.
	Parts Part
	// Expect is the specification's version that must be there, 0 if the record must not exist. It counts where
	// Parts has PartSpec, and for Delete.
	Expect uint64
	// ExpectState is the state's version that must be there; it counts where Parts has PartState and the record is
	// not being created.
	ExpectState uint64
	// Value is the record; nil for Delete.
	Value cluster.Object
}

// Group is a set of changes that apply together or not at all.
type Group struct {
	Changes []Change
	// Why says in words what the group is for: logs and traces. It is not stored.
	Why string
}

// Create makes a record that must not exist.
func Create(o cluster.Object) Change {
	return Change{
		Kind:  o.Kind(),
		ID:    o.Key(),
		Parts: PartSpec | PartState,
		Value: o,
	}
}

// PutSpec writes a record's specification part.
func PutSpec(o cluster.Object) Change { return putParts(o, PartSpec) }

// PutState writes a record's state part.
func PutState(o cluster.Object) Change { return putParts(o, PartState) }

// PutBoth writes both parts.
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

// Delete removes a record if its specification is still at the version of o.
func Delete(o cluster.Object) Change {
	return Change{
		Kind:   o.Kind(),
		ID:     o.Key(),
		Delete: true,
		Expect: o.GetMeta().Version.Index,
	}
}

// String is the change in one line: what tests, logs and explanations print.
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

// Result is what applying an entry returned.
type Result struct {
	// Index is the entry's.
	Index uint64
	// Groups has nil or a [*ConflictError] for every group.
	Groups []error
	// Err is set where the entry could not be read; then nothing of it was applied.
	Err error
}

type decodedEntry struct {
	At      time.Time
	Request string // see [once.WriterID]
	Groups  []Group
}

// Apply applies an encoded entry. Whoever owns the log calls it, or [Store.ApplyAll], once for each entry, in order.
func (s *Store) Apply(index uint64, data []byte) *Result {
	return s.ApplyAll([]Entry{{index, data}})[0]
}

// Entry is an encoded entry of the log.
type Entry struct {
	Index uint64
	Data  []byte
}

// ApplyAll applies entries that follow each other as if one by one, but shows only what is there after the last.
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
				if n > 0 { // what is there now: a change before may be of the same record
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

// decodeEntries reads entries, several at a time.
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

			return nil // the others are read all the same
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

// Advance tells the store that the log has passed index with an entry that is not the store's.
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

// checkVersions compares the versions that the group expects with those that are there. It returns the record that the first change
// is of.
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

// applyChange writes a change whose group was checked in place of old, which may be nil.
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
