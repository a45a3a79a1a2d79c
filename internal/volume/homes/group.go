package homes

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ErrOccupied means that a node has a volume in use under the name of one that is to move there.
var ErrOccupied = errors.New("has another volume")

// Group holds volumes of one home that share tasks, directly or through each other, and so must stay together.
type Group struct {
	Volumes []*cluster.Volume
	// Tasks holds the next task of every slot that needs the volumes now.
	Tasks []*cluster.Task

	homes    *Map
	services []*cluster.Service // including idle ones
}

// GroupOf returns the group of a volume. Waiting tasks that are not bound to it yet can be added with [Group.Add].
func (m *Map) GroupOf(v *cluster.Volume) *Group {
	g := &Group{homes: m}
	g.addVolume(m.At(v.Home, v.Name))
	return g
}

func (g *Group) addVolume(v *cluster.Volume) {
	if slices.Contains(g.Volumes, v) {
		return
	}

	g.Volumes = append(g.Volumes, v)
	for _, t := range Uses(g.homes.snap, v) {
		g.Add(t)
	}
}

// Add adds a task's slot to the group, along with its other volumes on that home.
func (g *Group) Add(t *cluster.Task) {
	svc := g.homes.serviceOf(t)
	if !slices.Contains(g.services, svc) {
		g.services = append(g.services, svc)
		g.addCompanions(svc)
	}

	inForce, _ := svc.InForce()
	next := NextTask(inForce, t.DataSlot())
	known := slices.ContainsFunc(g.Tasks, func(other *cluster.Task) bool { return slotOf(other) == slotOf(t) })
	if !known && g.homes.wanted[slotOf(t)] {
		g.Tasks = append(g.Tasks, next)
	}

	names := Names(next)
	if inForce != svc {
		names = slices.Concat(names, Names(NextTask(svc, t.DataSlot())))
	}

	for _, name := range names {
		if v := g.homes.At(g.Home(), name); v != nil && HoldsData(v) && !endsVisit(g.homes.snap, svc, v) {
			g.addVolume(v)
		}
	}
}

// Home returns the ID of the volumes' home.
func (g *Group) Home() string { return g.Volumes[0].Home }

// CheckIdle returns an error unless every volume has a record and none is moving.
func (g *Group) CheckIdle() error {
	for _, v := range g.Volumes {
		if v.ID == "" {
			return fmt.Errorf("the first task with volume %s is still starting", v.Name)
		}
		if v.Moving != nil {
			return fmt.Errorf("volume %s is already moving to %s", v.Name, Hostname(g.homes.snap, v.Moving.To))
		}
	}
	return nil
}

// CheckSource returns an error if the home cannot hand the volumes over.
func (g *Group) CheckSource() error {
	snap := g.homes.snap
	for _, v := range g.Volumes {
		if IsLost(snap, v) {
			return fmt.Errorf("volume %s %s", v.Name, DescribeLoss(snap, v))
		}
		if v.HomeReport().External {
			return fmt.Errorf("volume %s was created with options, so its data is not the node's", v.Name)
		}
	}

	home, _ := store.Get[*cluster.Node](snap, g.Home())
	if home.Spec.Availability == swarm.NodeAvailabilityDrain {
		return nil // all its tasks stop anyway
	}

	return g.CheckTasks()
}

// CheckTasks returns an error if a task that uses the volumes would not stop for a move, or not start again.
func (g *Group) CheckTasks() error {
	snap := g.homes.snap
	for _, v := range g.Volumes {
		for _, t := range TasksWith(snap, v.Home, v.Name) {
			policy := t.Spec.RestartPolicy
			switch {
			case !IsLive(t):
			case !Follows(snap, t):
				return fmt.Errorf("service %s uses volume %s too, and does not have --data follow",
					t.ServiceName, v.Name)
			case policy != nil && policy.Condition == swarm.RestartPolicyConditionNone && !t.IsSide():
				return fmt.Errorf("%s would not start again: its restart condition is none", t.Name())
			}
		}
	}

	return nil
}

// Suits reports whether the node could be the home in the long run, whatever its state is now.
func (g *Group) Suits(n *cluster.Node) bool {
	return !slices.ContainsFunc(g.services, func(svc *cluster.Service) bool { return !Suits(n, svc) }) &&
		!slices.ContainsFunc(g.Volumes, func(v *cluster.Volume) bool { return g.homes.At(n.ID, v.Name) != nil })
}

// CheckTarget returns an error if the node may not become the home in a planned move. It does not look at the
// tasks' reservations and ports, which package placement does.
func (g *Group) CheckTarget(n *cluster.Node) error {
	name := n.Description.Hostname
	switch {
	case n.Spec.Availability == swarm.NodeAvailabilityDrain, n.Spec.Availability == swarm.NodeAvailabilityPause:
		return fmt.Errorf("the availability of %s is %s", name, n.Spec.Availability)
	case n.DiskFull > 0:
		return fmt.Errorf("the disk of %s is %d%% full", name, n.DiskFull)
	}

	for _, svc := range g.services {
		if !Suits(n, svc) {
			return fmt.Errorf("%s does not meet the constraints of service %s", name, svc.Spec.Name)
		}
	}

	return g.CheckVacancy(n)
}

// CheckVacancy returns an error unless the node is up and can take the volumes without displacing other data.
func (g *Group) CheckVacancy(n *cluster.Node) error {
	name := n.Description.Hostname
	if n.Status.State == swarm.NodeStateDown {
		return fmt.Errorf("%s is down", name)
	}

	for _, v := range g.Volumes {
		other := g.homes.At(n.ID, v.Name)
		if other != nil && other != v && isLeftOver(g.homes.snap, other) {
			return fmt.Errorf("%s has another volume named %s, which no task uses: shoal volume forget %s",
				name, v.Name, Ref(g.homes.snap, other))
		}

		taken := other != nil ||
			slices.Contains(g.homes.nodesInTransit(v.Name, v), n.ID) ||
			slices.ContainsFunc(TasksWith(g.homes.snap, n.ID, v.Name), IsLive)
		if taken && n.ID != v.Home {
			return fmt.Errorf("%s %w named %s", name, ErrOccupied, v.Name)
		}
	}

	return nil
}

// Begin returns the changes that start a move of the volumes, which must have passed [Group.CheckIdle]. Later checks
// on the same map see the move.
func (g *Group) Begin(move cluster.VolumeMove) []store.Change {
	move.Step = cluster.StepCopying

	var changes []store.Change
	for _, v := range g.Volumes {
		v.Moving = &move

		stored, _ := store.Get[*cluster.Volume](g.homes.snap, v.ID)
		next := cluster.ShallowCopy(stored)
		next.Moving = &move
		next.Stuck = ""
		changes = append(changes, store.PutSpec(next))
	}

	return changes
}

// Only returns the part of the group for which keep is true.
func (g *Group) Only(keep func(*cluster.Volume) bool) *Group {
	part := *g
	part.Volumes = slices.DeleteFunc(slices.Clone(g.Volumes), func(v *cluster.Volume) bool { return !keep(v) })
	return &part
}
