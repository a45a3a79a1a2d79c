package control

import (
	"cmp"
	"context"
	"reflect"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

// Draft is a [Control] on a copy of the cluster state; see [Control.InOneGroup].
type Draft struct {
	*Control
	Manager *Manager
	// err is the first error of Put, which fails the whole group.
	err *error
}

// InOneGroup lets fn make any number of requests, each with its own checks and audit entries, and commits them as one
// group. If fn fails, nothing is written. It runs again after a conflict, so it should ask no registry or node.
func (c *Control) InOneGroup(ctx context.Context, fn func(context.Context, Draft) error) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(roles.WithoutPerson(ctx), func(tx *store.Tx) error {
		records := m.Store.Draft()
		d := Draft{c, m, new(error)}.onStore(records.Store)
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

func (d Draft) onStore(records *store.Store) Draft {
	c, m := d.WithStore(d.Manager, records)
	return Draft{c, m, d.err}
}

// Scratch returns a copy of the draft for trying requests out. Its changes are never committed.
func (d Draft) Scratch() Draft { return d.onStore(d.Manager.Store.Fork()) }

// State returns the cluster state with the draft's changes so far.
func (d Draft) State() *store.Snapshot { return d.Manager.Store.Snapshot() }

// Now returns the swarm's time.
func (d Draft) Now() time.Time { return d.Manager.Store.Now() }

// Put makes writes of the swarm's own, which need no role and get no audit entry.
func (d Draft) Put(write func(*store.Tx)) {
	err := d.Manager.Update(context.Background(), func(tx *store.Tx) error { // it works in memory
		write(tx)
		return nil
	})
	*d.err = cmp.Or(*d.err, err)
}

// Apply is [Draft.Put] for finished changes.
func (d Draft) Apply(changes ...store.Change) {
	d.Put(func(tx *store.Tx) {
		for _, change := range changes {
			tx.Write(change)
		}
	})
}

// EditService applies edit to a copy of a service, if that exists, and writes it.
func (d Draft) EditService(id string, edit func(*cluster.Service)) {
	if old, ok := store.Get[*cluster.Service](d.State(), id); ok {
		s := old.Clone().(*cluster.Service)
		edit(s)
		if !reflect.DeepEqual(s, old) {
			d.Apply(store.PutBoth(s))
		}
	}
}

// EditVolume applies edit to a copy of a volume's record, if that exists, and writes it.
func (d Draft) EditVolume(id string, edit func(*cluster.Volume)) {
	if old, ok := store.Get[*cluster.Volume](d.State(), id); ok {
		v := old.Clone().(*cluster.Volume)
		edit(v)
		d.Apply(store.PutSpec(v))
	}
}
