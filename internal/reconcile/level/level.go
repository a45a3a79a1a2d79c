// Package level is the planner that raises the swarm's feature level to the highest one that all managers support.
//
// It writes Swarm.Level, which never decreases, and the changes that a release makes once its level is reached. See
// package cluster for what a level is.
package level

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile"
	"shoal.dev/shoal/internal/store"
)

const key reconcile.Key = "level"

// Planner raises the feature level. It has a single key.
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

// Plan raises the swarm's level to the lowest level among its managers. Managers that are down count too, since they
// must be able to read the records when they return. The plan's reasons name a manager that holds the level back.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, _ reconcile.Env) reconcile.Plan {
	s := snap.Swarm()
	if s == nil {
		return reconcile.Plan{}
	}

	lowest, highest := 0, 0
	oldestManager := ""
	for n := range store.List[*cluster.Node](snap) {
		// A node that is being demoted still counts as a manager.
		if n.Spec.Role != swarm.NodeRoleManager && n.ManagerStatus == nil {
			continue
		}

		if l := n.FeatureLevel(); lowest == 0 || l < lowest {
			lowest, oldestManager = l, n.Description.Hostname
		}

		highest = max(highest, n.FeatureLevel())
	}

	var p reconcile.Plan
	if lowest < highest {
		p.Reasons = []string{fmt.Sprintf(
			"the swarm stays at feature level %d until manager %s has a newer version; others support level %d",
			max(lowest, s.FeatureLevel()), oldestManager, highest)}
	}

	switch next := cluster.Adopt(s); {
	case lowest > s.FeatureLevel():
		c := s.Clone().(*cluster.Swarm)
		c.Level = lowest
		p.Groups = []store.Group{{
			Why:     fmt.Sprintf("every manager supports feature level %d", lowest),
			Changes: []store.Change{store.PutState(c)},
		}}
	case next != nil:
		p.Groups = []store.Group{{
			Why:     "the swarm has this version's level",
			Changes: []store.Change{store.PutState(next)},
		}}
	}

	return p
}
