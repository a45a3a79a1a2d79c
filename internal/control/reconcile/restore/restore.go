// Package restore is the planner that takes a swarm through the steps of its [cluster.Restore]. Once the machines have
// joined, it gives them their labels and begins a move from a backup for each volume. When all volumes are back, it
// lets the other planners go on.
//
// A volume that fails holds the restore until a user repeats its move, chooses another backup or forgets it.
package restore

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// Planner plans the steps of a restore.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "restore" }

// AllKeys returns the only key, during a restore.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	if !snap.Swarm().IsRestoring() {
		return nil
	}
	return []reconcile.Key{"restore"}
}

// Keys triggers a plan for a change to the swarm, a node or a volume.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	if e.Kind != cluster.KindSwarm && e.Kind != cluster.KindNode && e.Kind != cluster.KindVolume {
		return nil
	}
	return p.AllKeys(snap)
}

// Plan returns the next step, if its time has come.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) (plan reconcile.Plan) {
	sw := snap.Swarm()
	if !sw.IsRestoring() {
		return plan
	}

	next := sw.Clone().(*cluster.Swarm)
	switch nodes, absent := FindMachines(snap); {
	case sw.Restore.Step == cluster.RestoreJoining && len(absent) == 0:
		next.Restore.Step = cluster.RestoreFetching
		changes := append(handOver(snap, nodes, env), store.PutState(next))
		plan.Groups = []store.Group{{Why: "the machines of the restore have joined", Changes: changes}}
	case sw.Restore.Step == cluster.RestoreFetching && !awaitsData(snap):
		next.Restore.Step = cluster.RestoreDone
		plan.Groups = []store.Group{{Why: "the volumes are restored", Changes: []store.Change{store.PutState(next)}}}
		plan.ReplanAll = true
	}

	return plan
}

// FindMachines returns a restored swarm's ready nodes by hostname, and its plan's machines that are not among them.
func FindMachines(snap *store.Snapshot) (nodes map[string]*cluster.Node, absent []string) {
	nodes = map[string]*cluster.Node{}
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State == swarm.NodeStateReady {
			nodes[n.Description.Hostname] = n
		}
	}

	for _, m := range snap.Swarm().Restore.Machines {
		if nodes[m.Hostname] == nil {
			absent = append(absent, m.Hostname)
		}
	}
	return nodes, absent
}

// FindHomeless returns the volume with this ID if it still has its home on a node of the old swarm, or else nil.
func FindHomeless(snap *store.Snapshot, id string) *cluster.Volume {
	v, ok := store.Get[*cluster.Volume](snap, id)
	if !ok {
		return nil
	}
	if _, isMember := snap.Node(v.Home); isMember {
		return nil
	}
	return v
}

func awaitsData(snap *store.Snapshot) bool {
	for _, planned := range snap.Swarm().Restore.Volumes {
		if planned.To != "" && FindHomeless(snap, planned.ID) != nil {
			return true
		}
	}
	return false
}

// handOver returns the changes that give the nodes their labels and volumes.
func handOver(snap *store.Snapshot, nodes map[string]*cluster.Node, env reconcile.Env) (changes []store.Change) {
	r := snap.Swarm().Restore
	for _, m := range r.Machines {
		if len(m.Labels) > 0 {
			n := cluster.ShallowCopy(nodes[m.Hostname])
			n.Spec.Labels = maps.Clone(m.Labels)
			maps.Copy(n.Spec.Labels, nodes[m.Hostname].Spec.Labels)
			changes = append(changes, store.PutSpec(n))
		}
	}

	for _, planned := range r.Volumes {
		stored, to := FindHomeless(snap, planned.ID), nodes[planned.To]
		if stored == nil || stored.Moving != nil || to == nil {
			continue
		}

		v := cluster.ShallowCopy(stored)
		v.Lease = "" // no old node can have got one from this swarm
		v.Moving = &cluster.VolumeMove{
			ID:        env.NewID(),
			To:        to.ID,
			Source:    cluster.SourceBackup,
			Step:      cluster.StepCopying,
			Backup:    planned.Backup.Ref(planned.Place),
			Since:     env.Now,
			Requested: true,
		}
		changes = append(changes, store.PutSpec(v))
	}

	return changes
}
