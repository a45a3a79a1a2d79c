package service

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/volume/homes"
)

// roomPollInterval is how often a rollout is replanned while a new task finds no node. Changes to other services may
// make room, but trigger no plan.
const roomPollInterval = 5 * time.Second

// makeRoom falls back to stop-first in the slots whose stand-in occupies the only room for its own replacement: by a
// host port, a reservation, the limit of replicas per node or a policy's total. It waits instead if another slot is
// about to free some.
func (b *planBuilder) makeRoom(active []*slot) {
	var waiting []*slot
	roomExpected := false
	for _, s := range active {
		old := b.findStandIn(s)
		startsFirst := old != nil && hasOverlap(s) && s.current.Predecessor == "" && !b.returnsToStandIn(s, old)
		switch {
		case startsFirst && isRefused(s.current):
			waiting = append(waiting, s)
		case startsFirst && b.rolloutConfig().Order == "" && b.needsAddressOf(s.current, old):
			b.fallBackToStopFirst(s, old, "its network has no address for a second task")
		case !s.current.Global && s.current.NodeID != "" && (hasOverlap(s) || b.hasStoppingTask(s)):
			roomExpected = true
		}
	}

	if len(waiting) == 0 {
		return
	}

	b.replanAt(b.env.Now.Add(roomPollInterval))
	if roomExpected {
		return
	}

	isBlockedBy := placement.BlockedBy(b.snap, waiting[0].current, b.env.Now)
	for _, s := range waiting {
		if old := b.findStandIn(s); old != nil && isBlockedBy(s.current, old) {
			b.fallBackToStopFirst(s, old, "no node has room for a second task")
		}
	}
}

// fallBackToStopFirst exchanges the slot's current task, which has no node, for one that may have the room of old.
func (b *planBuilder) fallBackToStopFirst(s *slot, old *cluster.Task, reason string) {
	why := s.String() + " has no room for two tasks"
	b.noteStopFirst(reason)

	t := b.newTask(s.slotID)
	t.Attempt = s.current.Attempt
	b.makeSuccessor(t, old)
	b.addGroup(why, desiredStateChange(s.current, swarm.TaskStateRemove), store.Create(t), b.claimChange(s, t))
}

// reserveSuccessor returns why a serving task must not be replaced yet: its successor would get no node. If it
// returns "", the caller must replace the task.
func (b *planBuilder) reserveSuccessor(old *cluster.Task) (obstacle string) {
	if b.forecast == nil {
		b.forecast = placement.NewForecast(b.snap, b.svc, b.env)
	}

	obstacle = b.forecast.DependencyWait()
	if obstacle == "" {
		obstacle = b.forecast.Replace(old)
	}
	if obstacle != "" {
		b.replanAt(b.env.Now.Add(roomPollInterval))
	}
	return obstacle
}

// noteRoomWait says in the rollout's status why it stands still, or with "" that it does not.
func (b *planBuilder) noteRoomWait(obstacle string) {
	if cluster.RoomWait(b.svc.UpdateStatus) != obstacle && !b.noted {
		b.noted = true
		message := cluster.ParseUpdateMessage(b.svc.UpdateStatus)
		message.RoomWait = obstacle
		b.changeState("the rollout's room has changed", func(s *cluster.Service) { transition.Annotate(s, message) })
	}
}

// ForecastRoom returns how many running tasks an update to the service's spec would leave in place because their
// successors would get no node, and the first reason. svc need not be stored yet.
func ForecastRoom(snap *store.Snapshot, svc *cluster.Service) (tasks int, obstacle string) {
	if svc.JobStatus != nil {
		return 0, ""
	}

	svc = transition.AsIfReleased(svc)
	svc.Version = swarm.Version{}
	b, _ := newPlanBuilder(snap, svc, reconcile.Env{})
	staying, leaving := b.splitByScale()
	staying = slices.DeleteFunc(staying, func(s *slot) bool {
		return !b.isServing(s.current) || !b.isOutdated(s.current) || StaysInPlace(snap, svc, s.current) ||
			b.movesWithData(s.current)
	})
	if len(staying) == 0 {
		return 0, ""
	}

	forecast := placement.NewForecast(snap, svc, b.env)
	for _, s := range leaving {
		forecast.Remove(s.current)
	}
	for _, s := range staying {
		if reason := forecast.Replace(s.current); reason != "" {
			tasks++
			obstacle = cmp.Or(obstacle, reason)
		}
	}
	return tasks, obstacle
}

// movesWithData reports whether the task's data is going to follow the new placement to another node.
func (b *planBuilder) movesWithData(t *cluster.Task) bool {
	home, ok := store.Get[*cluster.Node](b.snap, t.NodeID)
	if !ok || !homes.Follows(b.snap, t) || homes.Suits(home, b.svc) {
		return false
	}

	for n := range store.List[*cluster.Node](b.snap) {
		if homes.Suits(n, b.svc) {
			return true
		}
	}
	return false
}

// splitByScale returns the slots that the service's spec keeps, and those that it gives up.
func (b *planBuilder) splitByScale() (staying, leaving []*slot) {
	active, _ := b.loadSlots()
	if b.svc.Spec.Mode.Global == nil {
		active, _ = splitCanaries(active)
		return b.splitSurplus(active, b.svc.Replicas())
	}

	isStranding := b.fitsNoHardware()
	for _, s := range active {
		if n, ok := store.Get[*cluster.Node](b.snap, s.node); ok && (isStranding || b.ineligibleReason(n) == "") {
			staying = append(staying, s)
		} else {
			leaving = append(leaving, s)
		}
	}
	return staying, leaving
}
