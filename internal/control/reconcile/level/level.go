// Package level is the planner that migrates the Swarm record once every manager supports this version's feature
// level. A version without a migration leaves the level alone. See package cluster for what a level is.
package level

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

const key reconcile.Key = "level"

// Planner migrates the Swarm record. It has a single key.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "level" }

// Keys triggers a plan when the swarm's level, or a node's level or role, changes.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindSwarm:
		old, _ := e.Old.(*cluster.Swarm)
		s, _ := e.New.(*cluster.Swarm)
		if old == nil || s == nil || old.Level != s.Level {
			return p.AllKeys(snap)
		}
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if old == nil || n == nil || old.Level != n.Level || old.Spec.Role != n.Spec.Role {
			return p.AllKeys(snap)
		}
	}

	return nil
}

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{key} }

// Plan writes the migrated record. The plan's reasons name the managers that hold it back.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, _ reconcile.Env) reconcile.Plan {
	s := snap.Swarm()
	if s == nil {
		return reconcile.Plan{}
	}

	next := cluster.Adopt(s)
	if next == nil {
		return reconcile.Plan{}
	}
	if err := snap.CheckLevel(next.Level, "the new record format"); err != nil {
		return reconcile.Plan{Reasons: []string{err.Error()}}
	}

	return reconcile.Plan{Groups: []store.Group{{
		Why:     "every manager supports this version's feature level",
		Changes: []store.Change{store.PutState(next)},
	}}}
}
