// Package service is the planner that turns services into tasks. It implements scaling, restart policies, eviction
// from unusable nodes, rolling updates, rollbacks and jobs.
//
// Like every [reconcile.Planner], it is a pure function from a store snapshot to groups of changes; each group
// commits atomically. The progress of an update is derived from stored records (UpdateStatus and task timestamps), so
// a new leader continues where the old one stopped.
//
// The planner writes the desired state of tasks, the claims of slots while their service exists, and the service's
// UpdateStatus. It changes a service's Spec only for an automatic rollback. Choosing nodes and addresses is left to
// packages placement and address. It never deletes a task either: it sets the desired state to remove, and package
// reap deletes it.
//
// # Terms
//
//   - A slot is the position of one replica: a number, or a node for a global service. A task never restarts; it is
//     replaced by a new task in the same slot.
//   - A slot's claim is a record that names its current task. It is written together with each new task, so two plans
//     cannot both fill the slot.
//   - A task is outdated if it no longer matches its service's spec. A rollout, which is an update or a rollback,
//     replaces outdated tasks.
//   - A stand-in is an old task that keeps serving until its replacement runs, as in a start-first update.
//   - A replacement that must wait is created with the desired state ready, and later promoted to running.
//   - A run is one execution of a job (Docker's JobIteration).
//
// # Reading order
//
// [Planner.Plan] creates a planBuilder (builder.go), and branches by service mode into replicated.go, global.go or
// job.go. Each groups the tasks into slots (slot.go), decides which slots should exist, and calls reconcileSlot
// (replace.go) on them. update.go paces rollouts; relocate.go and ports.go cover two special cases.
package service

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile"
	"shoal.dev/shoal/internal/store"
)

// Planner plans the tasks of services. Its keys are service IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "service" }

// Keys returns the services to replan after an event: the service that changed, the service of a task that changed,
// or, for a node, all global services and all services with tasks on it.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		old, _ := e.Old.(*cluster.Service)
		svc, _ := e.New.(*cluster.Service)
		if old != nil && svc != nil && !serviceChanged(old, svc) {
			return nil // for example, only its endpoint or schedule status changed
		}

		return []reconcile.Key{reconcile.Key(e.ID)}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if old != nil && t != nil && !taskChanged(snap, old, t) {
			return nil // for example, it was only given a node or an address
		}

		if t == nil {
			t = old
		}

		return []reconcile.Key{reconcile.Key(t.ServiceID)}
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if old != nil && n != nil && !nodeChanged(old, n) {
			return nil
		}

		var keys []reconcile.Key
		seen := map[string]bool{}
		for s := range store.List[*cluster.Service](snap) {
			if s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
				seen[s.ID] = true
				keys = append(keys, reconcile.Key(s.ID))
			}
		}

		for t := range snap.TasksByNode(e.ID) {
			if !seen[t.ServiceID] {
				seen[t.ServiceID] = true
				keys = append(keys, reconcile.Key(t.ServiceID))
			}
		}

		return keys
	}

	return nil
}

// serviceChanged reports whether a service changed in a way that affects its tasks.
func serviceChanged(old, svc *cluster.Service) bool {
	return old.Version != svc.Version ||
		!reflect.DeepEqual(old.UpdateStatus, svc.UpdateStatus) ||
		!reflect.DeepEqual(old.JobStatus, svc.JobStatus) ||
		old.Replicas() != svc.Replicas()
}

// taskChanged reports whether a task changed in a way that affects its service's plan.
func taskChanged(snap *store.Snapshot, old, t *cluster.Task) bool {
	return old.DesiredState != t.DesiredState ||
		old.Moving != t.Moving ||
		old.Ended() != t.Ended() ||
		(old.RunningAt != t.RunningAt && awaitsRunningTasks(snap, t))
}

// nodeChanged reports whether a node changed in a way that affects which services may run on it.
func nodeChanged(a, b *cluster.Node) bool {
	return a.Status != b.Status ||
		!reflect.DeepEqual(a.Spec, b.Spec) ||
		a.Description.Hostname != b.Description.Hostname ||
		a.Description.Platform != b.Description.Platform ||
		!maps.Equal(a.Description.Engine.Labels, b.Description.Engine.Labels)
}

// awaitsRunningTasks reports whether the task's service is being updated or rebalanced. Both advance when a new task
// starts running.
func awaitsRunningTasks(snap *store.Snapshot, t *cluster.Task) bool {
	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok {
		return false
	}
	if svc.Rebalances() {
		return true
	}

	st := svc.UpdateStatus
	return st != nil && st.State != swarm.UpdateStateCompleted && st.State != swarm.UpdateStateRollbackCompleted
}

// AllKeys returns every service, including deleted ones that still have tasks.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	seen := map[string]bool{}
	for s := range store.List[*cluster.Service](snap) {
		seen[s.ID] = true
		keys = append(keys, reconcile.Key(s.ID))
	}

	for t := range store.List[*cluster.Task](snap) {
		if !seen[t.ServiceID] {
			seen[t.ServiceID] = true
			keys = append(keys, reconcile.Key(t.ServiceID))
		}
	}

	return keys
}

// Plan returns the changes that bring a service's tasks closer to its spec.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	id := string(key)
	if id == "" {
		return reconcile.Plan{}
	}

	b := &planBuilder{snap: snap, env: env}
	svc, ok := store.Get[*cluster.Service](snap, id)
	if !ok {
		for t := range snap.TasksByService(id) {
			b.removeTask(t, "the service is gone")
		}

		return b.plan
	}

	b.svc = svc
	b.usesMesh = publishesOnMesh(svc)

	switch m := svc.Spec.Mode; {
	case b.isIdleJob():
		b.reconcileIdleJob()
	case m.Global != nil, m.GlobalJob != nil:
		b.retireEarlierRuns(nil)
		b.reconcileGlobal()
	case m.ReplicatedJob != nil:
		b.reconcileReplicatedJob(m.ReplicatedJob)
	default:
		b.reconcileReplicated(svc.Replicas())
	}

	return b.plan
}

// planBuilder accumulates the plan for one service. Its methods only add changes to the plan; the snapshot and the
// slots read from it do not reflect them.
type planBuilder struct {
	snap *store.Snapshot
	env  reconcile.Env
	svc  *cluster.Service
	plan reconcile.Plan
	// usesMesh is set if the service's tasks need an address on the routing mesh.
	usesMesh bool
	// retiring holds the slots in which a task from an earlier run of the job may still be running, and the deadline
	// for it to stop.
	retiring map[slotID]time.Time
	// claims holds the claims of the service's slots, by claim ID.
	claims map[string]*cluster.Claim
	// constraints caches parsed placement constraints by their text.
	constraints map[string][]cluster.Constraint
}

// addGroup adds changes that commit atomically. The reason is for diagnostics.
func (b *planBuilder) addGroup(reason string, changes ...store.Change) {
	b.plan.Groups = append(b.plan.Groups, store.Group{Why: reason, Changes: changes})
}

// replanAt asks for the service to be planned again no later than at.
func (b *planBuilder) replanAt(at time.Time) {
	if b.plan.Again.IsZero() || at.Before(b.plan.Again) {
		b.plan.Again = at
	}
}

// removeTask sets the task's desired state to remove, which is final.
func (b *planBuilder) removeTask(t *cluster.Task, reason string) {
	if t.DesiredState != swarm.TaskStateRemove {
		b.addGroup(reason, desiredStateChange(t, swarm.TaskStateRemove))
	}
}

// desiredStateChange returns the change that sets a task's desired state.
func desiredStateChange(t *cluster.Task, s swarm.TaskState) store.Change {
	c := cluster.Fork(t)
	c.DesiredState = s
	return store.PutSpec(c)
}

// reconcileReplicated scales the service to the given number of slots and reconciles each of them.
func (b *planBuilder) reconcileReplicated(replicas uint64) {
	active, removing := b.loadSlots()
	for _, s := range slices.SortedFunc(maps.Values(removing), compareSlots) {
		for _, t := range s.tasks {
			b.removeTask(t, "scaled down")
		}
	}

	if uint64(len(active)) > replicas {
		sorted := sortForScaleDown(active)
		for _, s := range sorted[replicas:] {
			for _, t := range s.tasks {
				b.removeTask(t, "scaled down")
			}
		}

		active = sorted[:replicas]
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

	if rolling {
		b.advanceRollout(active, replicas-uint64(len(active)))
	}

	// Scale up into the lowest unused slot numbers.
	n := 0
	for missing := replicas - uint64(len(active)); missing > 0; missing-- {
		n++
		for taken[n] {
			n++
		}

		b.fillSlot(b.vacantSlot(slotID{number: n}, removing))
	}
}

// vacantSlot returns the slot in which to create a task. It reuses a slot whose tasks are still being removed.
func (b *planBuilder) vacantSlot(id slotID, removing map[slotID]*slot) *slot {
	if s := removing[id]; s != nil {
		return s
	}
	return &slot{slotID: id}
}

// fillSlot creates a task in a vacant slot.
func (b *planBuilder) fillSlot(s *slot) {
	t := b.newTask(s.slotID)
	if b.hasStoppingTask(s) {
		b.deferStart(t)
	}

	b.addGroup(s.String()+" has no task", store.Create(t), b.claimChange(s, t))
}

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
	for c := range store.Prefix[*cluster.Claim](b.snap, cluster.ClaimSlots(b.svc.ID)) {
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
		compareBool(a.WantsToRun(), b.WantsToRun()),
		a.CreatedAt.Compare(b.CreatedAt),
		cmp.Compare(a.ID, b.ID),
	) > 0
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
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
		ranking[i] = ranked{slot: s, running: s.current.WantsToRun() && s.current.Status.State == swarm.TaskStateRunning}
	}

	order := func(a, b ranked) int {
		return cmp.Or(-compareBool(a.running, b.running), cmp.Compare(a.nth, b.nth), cmp.Compare(a.number, b.number))
	}
	slices.SortFunc(ranking, order)

	onNode := map[string]int{}
	for i := range ranking {
		if node := ranking[i].current.NodeID; node != "" {
			onNode[node]++
			ranking[i].nth = onNode[node]
		} else {
			ranking[i].nth = len(slots) + 1 // a task without a node is the cheapest to lose
		}
	}

	slices.SortFunc(ranking, order)
	out := make([]*slot, len(ranking))
	for i := range ranking {
		out[i] = ranking[i].slot
	}

	return out
}

// claimChange returns the change that makes t the slot's current task.
func (b *planBuilder) claimChange(s *slot, t *cluster.Task) store.Change {
	c := s.claim
	if c == nil && s.tasks == nil {
		c = b.claims[s.claimID(b.svc.ID)]
	}

	if c == nil {
		return store.Create(&cluster.Claim{ID: s.claimID(b.svc.ID), Owner: t.ID, OwnerName: t.Name()})
	}

	c = c.Clone().(*cluster.Claim)
	c.Owner, c.OwnerName = t.ID, t.Name()
	return store.PutSpec(c)
}

// newTask returns a task built from the service's current spec. It does not add it to the plan.
func (b *planBuilder) newTask(id slotID) *cluster.Task {
	t := &cluster.Task{
		ServiceName: b.svc.Spec.Name,
		SpecVersion: b.svc.Version.Index,
		Global:      id.node != "",
	}
	t.ID = b.env.NewID()
	t.Labels = b.svc.Spec.Labels
	t.Spec = b.svc.Spec.TaskTemplate
	t.HostPorts = cluster.HostPorts(b.svc.Spec.EndpointSpec)
	t.Access = cluster.AccessOf(b.svc)
	t.ServiceID = b.svc.ID
	t.Slot, t.NodeID = id.number, id.node
	t.DesiredState = b.targetState()
	if job := b.svc.JobStatus; job != nil {
		t.JobIteration = &swarm.Version{Index: job.JobIteration.Index}
	}

	t.Status = swarm.TaskStatus{State: swarm.TaskStateNew, Message: "created", Timestamp: b.env.Now}
	if !b.usesMesh && len(cluster.Targets(&t.Spec)) == 0 { // no address to allocate: go straight to placement
		t.Status.State, t.Status.Message = swarm.TaskStatePending, "pending task scheduling"
	}

	return t
}

// targetState returns the desired state that lets a task start: complete for jobs, running otherwise.
func (b *planBuilder) targetState() swarm.TaskState {
	if b.svc.JobStatus != nil {
		return swarm.TaskStateComplete
	}
	return swarm.TaskStateRunning
}
