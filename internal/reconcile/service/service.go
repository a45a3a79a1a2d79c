// Package service plans services: which tasks there shall be.
//
// It decides how many tasks a service has and in which slots, or on which nodes if it is global, when a task that ended
// is replaced, when one is moved off a node that is down, drained, gone or does not meet its constraints any more, in
// which order the tasks of an older template give way to those of the current one (rolling updates and rollbacks), and
// how far a job is. It owns the desired state of tasks and the claims of slots while their
// service exists, the service's UpdateStatus, and its Spec for one thing: to go back to PreviousSpec when an update fails
// whose configuration says so. It never picks a node or an address and never deletes a task: it sets the desired state
// to remove and package reap deletes.
//
// Everything that an update remembers is in records (UpdateStatus, the times of tasks), so that a new leader goes on
// where the old one stopped.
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

// Planner plans one service a key; the key is the service's ID.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name is "service".
func (Planner) Name() string { return "service" }

// Keys is the service that changed, the service of a task whose place in its life changed, and, for a node that became
// another as far as placement goes, the global services and those with tasks there.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		old, _ := e.Old.(*cluster.Service)
		svc, _ := e.New.(*cluster.Service)
		if old != nil && svc != nil && !serviceChanged(old, svc) {
			return nil // only its endpoint changed, or how far its schedule is
		}

		return []reconcile.Key{reconcile.Key(e.ID)}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if old != nil && t != nil && !taskChanged(snap, old, t) {
			return nil // a step of its life, or the node or an address that it was given: nothing changes here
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

// nodeChanged says whether nothing changed of a node that decides whether a service may be there.
func nodeChanged(a, b *cluster.Node) bool {
	return a.Status != b.Status ||
		!reflect.DeepEqual(a.Spec, b.Spec) ||
		a.Description.Hostname != b.Description.Hostname ||
		a.Description.Platform != b.Description.Platform ||
		!maps.Equal(a.Description.Engine.Labels, b.Description.Engine.Labels)
}

// awaitsRunningTasks says whether the task's service has an update, or moves tasks, and so waits for those that come to run.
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

// AllKeys is every service, and those that are gone while their tasks are not.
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

// Plan plans one service.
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

// planBuilder is a plan of one service in the making.
type planBuilder struct {
	snap *store.Snapshot
	env  reconcile.Env
	svc  *cluster.Service
	plan reconcile.Plan
	// usesMesh says that the service's tasks need an address on the routing mesh.
	usesMesh bool
	// retiring are the slots in which a task of an older run of a job may still run, and until when it is waited for.
	retiring map[slotID]time.Time
	// claims are those of the service's slots, by their ID.
	claims map[string]*cluster.Claim
	// constraints are those that were parsed, by their text.
	constraints map[string][]cluster.Constraint
}

func (b *planBuilder) addGroup(reason string, changes ...store.Change) {
	b.plan.Groups = append(b.plan.Groups, store.Group{Why: reason, Changes: changes})
}

func (b *planBuilder) replanAt(at time.Time) {
	if b.plan.Again.IsZero() || at.Before(b.plan.Again) {
		b.plan.Again = at
	}
}

// removeTask sets the task's desired state to remove. Nothing that a task is meant to be comes after that.
func (b *planBuilder) removeTask(t *cluster.Task, reason string) {
	if t.DesiredState != swarm.TaskStateRemove {
		b.addGroup(reason, desiredStateChange(t, swarm.TaskStateRemove))
	}
}

// desiredStateChange is the change that gives a task a desired state.
func desiredStateChange(t *cluster.Task, s swarm.TaskState) store.Change {
	c := cluster.Fork(t)
	c.DesiredState = s
	return store.PutSpec(c)
}

// reconcileReplicated brings the service to so many slots and each slot to one task.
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

	n := 0
	for missing := replicas - uint64(len(active)); missing > 0; missing-- {
		n++
		for taken[n] {
			n++
		}

		b.fillSlot(b.vacantSlot(slotID{number: n}, removing))
	}
}

// vacantSlot is a slot that no task counts in; those that are being removed do not.
func (b *planBuilder) vacantSlot(id slotID, removing map[slotID]*slot) *slot {
	if s := removing[id]; s != nil {
		return s
	}
	return &slot{slotID: id}
}

// fillSlot makes a task in a slot that has none.
func (b *planBuilder) fillSlot(s *slot) {
	t := b.newTask(s.slotID)
	if b.hasStoppingTask(s) {
		b.deferStart(t)
	}

	b.addGroup(s.String()+" has no task", store.Create(t), b.claimChange(s, t))
}

// slotID is what one task of a service holds at a time: a numbered slot, or a node if the service is global.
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

// slot is one of a service's slots with all its tasks; of a job, those of its current run.
type slot struct {
	slotID
	tasks   []*cluster.Task
	claim   *cluster.Claim // nil: none
	current *cluster.Task  // the one that counts
}

func compareSlots(a, b *slot) int {
	return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.node, b.node))
}

// loadSlots are the service's slots in their order: those that count, and those whose tasks are all being removed.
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
		if s == nil || s.slotID != id { // those of a number follow each other, those on a node do not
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

// findCurrent is the task that holds the slot: the claim's owner, or else the newest, one that is meant to run before one
// that is not.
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

// outranks says whether a holds the slot rather than b, both without its claim.
func outranks(a, b *cluster.Task) bool {
	return cmp.Or(
		compareBool(a.WantsToRun(), b.WantsToRun()),
		a.CreatedAt.Compare(b.CreatedAt),
		cmp.Compare(a.ID, b.ID),
	) > 0
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// sortForScaleDown sorts slots so that those to keep come first: running before not running, then those that leave the
// service's tasks evenly spread over nodes, which is Swarm's rule.
func sortForScaleDown(slots []*slot) []*slot {
	type ranked struct {
		*slot
		running bool
		nth     int // the nth of the service's tasks on its node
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

// claimChange is the change that makes the task the slot's owner.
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

// newTask is a task of the service as it is now.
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
	if !b.usesMesh && len(cluster.Targets(&t.Spec)) == 0 { // it needs no address, and so nothing before a node
		t.Status.State, t.Status.Message = swarm.TaskStatePending, "pending task scheduling"
	}

	return t
}

// targetState is the desired state of a task that is to run.
func (b *planBuilder) targetState() swarm.TaskState {
	if b.svc.JobStatus != nil {
		return swarm.TaskStateComplete
	}
	return swarm.TaskStateRunning
}
