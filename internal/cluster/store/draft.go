package store

import (
	"errors"

	"shoal.dev/shoal/internal/cluster"
)

// Draft is a fork whose writes can be committed as one group. Within it each write is an entry of its own, so the next
// sees new versions, and one that is refused leaves nothing behind.
type Draft struct {
	*Store
	base    *Snapshot
	watcher *Watcher
}

// Draft returns a draft of the store's present records.
func (s *Store) Draft() *Draft {
	d := &Draft{Store: s.Fork()}
	d.clock.observe(d.Now()) // a clock that was set back would replace the first events by a Reset
	d.watcher, d.base = d.Watch()
	return d
}

// Changes ends the draft, and returns one change for each record that it has written. They conflict with whatever has
// written the same parts since the draft began.
func (d *Draft) Changes() (changes []Change, err error) {
	events, _ := d.watcher.Take()
	final := d.Snapshot()

	seen := map[[2]string]bool{}
	for _, e := range events {
		if e.Reset {
			return nil, errors.New("the clock was set back meanwhile: try again")
		}

		key := [2]string{string(e.Kind), e.ID}
		if seen[key] {
			continue
		}
		seen[key] = true

		switch old, o := d.base.tables.get(e.Kind, e.ID), final.tables.get(e.Kind, e.ID); {
		case old != nil && o != nil:
			changes = append(changes, changeBetween(old, o.Clone()))
		case old != nil:
			changes = append(changes, Delete(old))
		case o != nil:
			changes = append(changes, Create(o.Clone()))
		}
	}

	return changes, nil
}

// changeBetween returns the change that writes the parts of o whose versions differ from those of old.
func changeBetween(old, o cluster.Object) Change {
	var parts Part
	if o.GetMeta().Version != old.GetMeta().Version {
		parts |= PartSpec
	}
	if *o.GetStateVersion() != *old.GetStateVersion() {
		parts |= PartState
	}

	o.GetMeta().Version, *o.GetStateVersion() = old.GetMeta().Version, *old.GetStateVersion()
	return putParts(o, parts)
}
