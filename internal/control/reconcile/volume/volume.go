// Package volume is the planner that keeps the records of volumes: it notes where tasks have left data, chooses the
// nodes for copies, and takes moves and recoveries through their steps.
//
// It copies nothing and stops no task. Nodes act on the record and report; the service planner stops the tasks of a
// volume that is closed, and placement sends their successors to its new home. All progress is in the records, so a
// new leader continues where the old one stopped.
package volume

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/volume/homes"
)

// key is the only key. Volumes are tied to each other by their names and tasks.
const key reconcile.Key = "volumes"

// Planner plans the records of volumes.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "volume" }

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{key} }

// Keys triggers a plan for a change to a volume, a node, the swarm, or a service or task with volumes.
func (Planner) Keys(_ *store.Snapshot, e store.Event) []reconcile.Key {
	if isRoutineReport(e) {
		return nil
	}

	stack, _ := e.New.(*cluster.Stack)
	isRemovedStack := e.Kind == cluster.KindStack && isRemoved(stack) // its checkpoints go too
	if affectsVolumes(e.Old) || affectsVolumes(e.New) || isRemovedStack {
		return []reconcile.Key{key}
	}
	return nil
}

// isRoutineReport reports whether an event only updates sizes and the times of copies, as every pass does.
func isRoutineReport(e store.Event) bool {
	old, _ := e.Old.(*cluster.Volume)
	v, _ := e.New.(*cluster.Volume)
	if old == nil || v == nil || old.Version != v.Version {
		return false
	}

	return maps.EqualFunc(old.Reports, v.Reports, func(a, b cluster.VolumeReport) bool {
		a.Size, a.CopiedAt = b.Size, b.CopiedAt
		return reflect.DeepEqual(a, b)
	})
}

func affectsVolumes(o cluster.Object) bool {
	switch o := o.(type) {
	case *cluster.Volume, *cluster.Node, *cluster.Swarm, *cluster.BackupPlace:
		return true
	case *cluster.Service:
		return slices.ContainsFunc(o.Templates(), homes.HasVolumes) || o.Spec.Labels[cluster.LabelTogether] != ""
	case *cluster.Stack:
		return o.Rollout != nil && (o.Rollout.Checkpoint != nil || o.Rollout.Restore != nil)
	case *cluster.Task:
		return homes.HasVolumes(&o.Spec)
	}
	return false
}

// planBuilder accumulates a plan that writes each record at most once. What it has to skip for that follows in the
// next plan, which the write triggers.
type planBuilder struct {
	snap    *store.Snapshot
	env     reconcile.Env
	homes   *homes.Map
	volumes []*cluster.Volume // as stored
	written map[string]bool   // by record ID
	plan    reconcile.Plan

	placeForAll *cluster.BackupPlace // may be nil
}

// Plan returns the next change of every volume.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	b := &planBuilder{
		snap:    snap,
		env:     env,
		homes:   homes.Load(snap),
		volumes: slices.Collect(store.List[*cluster.Volume](snap)),
		written: map[string]bool{},

		placeForAll: homes.PlaceForAll(snap),
	}

	b.recordHomes()
	for _, v := range b.volumes {
		b.maintainRecord(v)
		b.pruneCheckpoints(v)
	}

	needs := b.findNeeds()
	b.advanceMoves(needs)
	b.beginMoves(needs)
	b.beginRecoveries()
	b.askNamedNodes()
	b.placeCopies()
	return b.plan
}

// addGroup adds changes that commit atomically, unless the plan already writes one of their records.
func (b *planBuilder) addGroup(why string, changes ...store.Change) {
	if slices.ContainsFunc(changes, func(c store.Change) bool { return b.written[c.ID] }) {
		return
	}

	for _, c := range changes {
		b.written[c.ID] = true
	}
	b.plan.Groups = append(b.plan.Groups, store.Group{Why: why, Changes: changes})
}

// replanAt asks for another plan no later than at.
func (b *planBuilder) replanAt(at time.Time) {
	b.plan.ReplanAt = order.Earliest(b.plan.ReplanAt, at)
}

// hasPassed reports whether the time has come, and otherwise asks for a plan then.
func (b *planBuilder) hasPassed(at time.Time) bool {
	if b.env.Now.Before(at) {
		b.replanAt(at)
		return false
	}
	return true
}

// edit returns the change that applies f to a volume's stored record. It conflicts with a newer report.
func (b *planBuilder) edit(id string, f func(*cluster.Volume)) store.Change {
	stored, _ := store.Get[*cluster.Volume](b.snap, id)
	v := stored.Clone().(*cluster.Volume)
	f(v)
	v.DropStaleReports()
	return store.PutBoth(v)
}

func (b *planBuilder) node(id string) (*cluster.Node, bool) {
	return store.Get[*cluster.Node](b.snap, id)
}
