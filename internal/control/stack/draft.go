package stack

import (
	"cmp"
	"context"
	"reflect"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

// draft is a [control.Control] on a copy of the records; see [Controller.inOneGroup].
type draft struct {
	*control.Control
	m *control.Manager
	// err is the first error of put, which fails the whole group.
	err *error
}

// inOneGroup lets fn make any number of requests, each with its own checks and audit entries, and commits them as one
// group. If fn fails, nothing is written. It runs again after a conflict, so it should ask no registry or node.
func (c *Controller) inOneGroup(ctx context.Context, fn func(context.Context, draft) error) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(roles.WithoutPerson(ctx), func(tx *store.Tx) error {
		records := m.Store.Draft()
		d := draft{c.control, m, new(error)}.onStore(records.Store)
		if err := fn(once.WithoutRequest(ctx), d); err != nil {
			return err
		}

		changes, err := records.Changes()
		audit.Renumber(tx, changes)
		for _, change := range changes {
			tx.Write(change)
		}
		return cmp.Or(*d.err, err)
	})
}

func (d draft) onStore(records *store.Store) draft {
	c, m := d.WithStore(d.m, records)
	return draft{c, m, d.err}
}

func (d draft) snapshot() *store.Snapshot { return d.m.Store.Snapshot() }

// put makes writes of the swarm's own, which need no role and get no audit entry.
func (d draft) put(write func(*store.Tx)) {
	err := d.m.Update(context.Background(), func(tx *store.Tx) error { // it works in memory
		write(tx)
		return nil
	})
	*d.err = cmp.Or(*d.err, err)
}

// putAll is [draft.put] for finished changes.
func (d draft) putAll(changes []store.Change) {
	d.put(func(tx *store.Tx) {
		for _, change := range changes {
			tx.Write(change)
		}
	})
}

// editService applies edit to a copy of a service, if that exists, and writes it.
func (d draft) editService(id string, edit func(*cluster.Service)) {
	d.put(func(tx *store.Tx) {
		if old, ok := store.Get[*cluster.Service](tx.Snapshot, id); ok {
			s := old.Clone().(*cluster.Service)
			edit(s)
			if !reflect.DeepEqual(s, old) {
				tx.Write(store.PutBoth(s))
			}
		}
	})
}
