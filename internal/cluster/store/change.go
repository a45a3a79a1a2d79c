package store

import (
	"fmt"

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
