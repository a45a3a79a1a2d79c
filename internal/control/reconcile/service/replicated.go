package service

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/volume/homes"
)

// reconcileReplicated scales the service to the given number of slots and reconciles each of them.
func (b *planBuilder) reconcileReplicated(replicas uint64) {
	active, removing := b.loadSlots()
	for _, s := range slices.SortedFunc(maps.Values(removing), compareSlots) {
		for _, t := range s.tasks {
			b.removeTask(t, "scaled down")
		}
	}

	active, canaries := splitCanaries(active)
	active, surplus := b.splitSurplus(active, replicas)
	for _, s := range surplus {
		for _, t := range s.tasks {
			b.removeTask(t, "scaled down")
		}
	}

	rolling, ok := b.checkRollout(active)
	if !ok {
		return
	}

	taken := make(map[int]bool, len(active))
	for _, s := range active {
		taken[s.number] = true
		b.reconcileSlot(s, rolling)
	}

	for _, s := range canaries {
		taken[s.number] = true
	}

	missing := b.allowedNewSlots(replicas - uint64(len(active)))
	if b.stored.StartsAfterHooks() {
		missing = 0 // the template from before the stop must not start beside the migration
	}
	if rolling {
		b.advanceRollout(active, missing)
	}

	// Scale up into the lowest unused slot numbers. Canaries get the next ones.
	n := 0
	nextVacant := func() *slot {
		n++
		for taken[n] {
			n++
		}
		return b.vacantSlot(slotID{number: n}, removing)
	}

	for _, s := range b.listStoppedSlots(active, removing) {
		if missing > 0 {
			b.fillSlot(s)
			taken[s.number] = true
			missing--
		}
	}

	for range missing {
		b.fillSlot(nextVacant())
	}

	for _, s := range surplus {
		taken[s.number] = true // it is not among those being removed before this plan has committed
	}
	for range b.reconcileCanaries(canaries, active) {
		s := nextVacant()
		b.fillSlotWith(s, b.newCanary(s.slotID))
	}
}

// splitSurplus divides slots, which are sorted by number, into so many to keep and the rest.
func (b *planBuilder) splitSurplus(slots []*slot, replicas uint64) (kept, surplus []*slot) {
	if uint64(len(slots)) <= replicas {
		return slots, nil
	}

	if !homes.KeepsLowestSlots(b.snap, b.svc) {
		slots = sortForScaleDown(slots)
	}
	return slots[:replicas], slots[replicas:]
}

// sortForScaleDown returns the slots with those to keep first. Like Swarm, it prefers running tasks, and then an even
// spread across nodes.
func sortForScaleDown(slots []*slot) []*slot {
	type ranked struct {
		*slot
		running bool
		nth     int // 1 for the service's first task on a node, 2 for the second, and so on
	}

	ranking := make([]ranked, len(slots))
	for i, s := range slots {
		running := s.current.WantsToRun() && s.current.Status.State == swarm.TaskStateRunning
		ranking[i] = ranked{slot: s, running: running}
	}

	compare := func(a, b ranked) int {
		return cmp.Or(
			order.TrueFirst(a.running, b.running),
			cmp.Compare(a.nth, b.nth),
			cmp.Compare(a.number, b.number),
		)
	}

	// Sort twice: first so that running tasks get the lowest nth on their node, then to take nth into account.
	slices.SortFunc(ranking, compare)

	onNode := map[string]int{}
	for i := range ranking {
		if node := ranking[i].current.NodeID; node != "" {
			onNode[node]++
			ranking[i].nth = onNode[node]
		} else {
			ranking[i].nth = len(slots) + 1 // a task without a node is the cheapest to lose
		}
	}

	slices.SortFunc(ranking, compare)
	out := make([]*slot, len(ranking))
	for i := range ranking {
		out[i] = ranking[i].slot
	}

	return out
}
