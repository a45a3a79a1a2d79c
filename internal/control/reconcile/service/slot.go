package service

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
)

// slotID identifies a slot within a service: by number, or by node ID if the service is global.
type slotID struct {
	number int
	node   string
}

func slotIDOf(t *cluster.Task) slotID {
	if t.Global {
		return slotID{node: t.NodeID}
	}
	return slotID{number: t.Slot}
}

func (id slotID) String() string {
	if id.node != "" {
		return "node " + id.node
	}
	return fmt.Sprintf("slot %d", id.number)
}

func (id slotID) claimID(serviceID string) string {
	if id.node != "" {
		return cluster.ClaimSlotNode(serviceID, id.node)
	}
	return cluster.ClaimSlot(serviceID, id.number)
}

// slot holds the current and past tasks of one replica. For a job, it holds only tasks of the current run.
type slot struct {
	slotID
	tasks   []*cluster.Task
	claim   *cluster.Claim // nil if the slot is unclaimed
	current *cluster.Task  // the task that holds the slot
}

func compareSlots(a, b *slot) int {
	return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.node, b.node))
}

// loadSlots groups the service's tasks into slots and fills b.claims. Slots whose current task is being removed are
// returned in removing; the others in active, sorted.
func (b *planBuilder) loadSlots() (active []*slot, removing map[slotID]*slot) {
	b.claims = map[string]*cluster.Claim{}
	for c := range store.ListPrefix[*cluster.Claim](b.snap, cluster.ClaimSlotPrefix(b.svc.ID)) {
		b.claims[c.ID] = c
	}

	var all []*slot
	var s *slot
	onNode := map[string]*slot{}
	for t := range b.snap.TasksByService(b.svc.ID) {
		if b.isFromEarlierRun(t) {
			continue
		}

		id := slotIDOf(t)
		// Tasks are ordered by slot number, but not by node, so the slots of a global service need a lookup.
		if s == nil || s.slotID != id {
			s = onNode[id.node]
			if s == nil {
				s = &slot{slotID: id}
				all = append(all, s)
			}

			if id.node != "" {
				onNode[id.node] = s
			}
		}

		s.tasks = append(s.tasks, t)
	}

	removing = map[slotID]*slot{}
	for _, s := range all {
		s.claim = b.claims[s.claimID(b.svc.ID)]
		s.current = s.findCurrent()
		if s.current.DesiredState == swarm.TaskStateRemove {
			removing[s.slotID] = s
			continue
		}

		active = append(active, s)
	}

	slices.SortFunc(active, compareSlots)
	return active, removing
}

// findCurrent returns the task that holds the slot: the claim's owner, or else the one that outranks the others.
func (s *slot) findCurrent() *cluster.Task {
	var best *cluster.Task
	for _, t := range s.tasks {
		if s.claim != nil && t.ID == s.claim.Owner {
			return t
		}

		if best == nil || outranks(t, best) {
			best = t
		}
	}

	return best
}

// outranks reports whether a rather than b should hold a slot that neither has claimed. A task that is meant to run
// wins, then the newer one.
func outranks(a, b *cluster.Task) bool {
	return cmp.Or(
		order.FalseFirst(a.WantsToRun(), b.WantsToRun()),
		a.CreatedAt.Compare(b.CreatedAt),
		cmp.Compare(a.ID, b.ID),
	) > 0
}

// claimChange returns the change that makes t the slot's current task.
func (b *planBuilder) claimChange(s *slot, t *cluster.Task) store.Change {
	c := s.claim
	if c == nil && s.tasks == nil {
		c = b.claims[s.claimID(b.svc.ID)] // the claim may have outlived the slot's tasks
	}

	if c == nil {
		return store.Create(&cluster.Claim{ID: s.claimID(b.svc.ID), Owner: t.ID, OwnerName: t.Name()})
	}

	c = c.Clone().(*cluster.Claim)
	c.Owner, c.OwnerName = t.ID, t.Name()
	return store.PutSpec(c)
}

// vacantSlot returns the slot with the given ID for a new task: the existing one if its old tasks are still being
// removed, or else an empty one.
func (b *planBuilder) vacantSlot(id slotID, removing map[slotID]*slot) *slot {
	if s := removing[id]; s != nil {
		return s
	}
	return &slot{slotID: id}
}

// fillSlot creates a task in a vacant slot.
func (b *planBuilder) fillSlot(s *slot) { b.fillSlotWith(s, b.newTask(s.slotID)) }

func (b *planBuilder) fillSlotWith(s *slot, t *cluster.Task) {
	if b.hasStoppingTask(s) {
		b.deferStart(t)
	}

	b.keepStandIn(s, t)
	b.deferToWriters(s, t)
	b.addGroup(s.String()+" has no task", store.Create(t), b.claimChange(s, t))
}
