// Package reap is the planner that garbage-collects records. It deletes:
//
//   - terminated tasks that are marked for removal or exceed the task history limit, unless their files are needed;
//   - the claims of empty slots;
//   - the network attachments of deleted nodes;
//   - the tombstones of removed nodes, once their certificates have expired;
//   - expired sessions of the console, and the oldest audit entries;
//   - the maintenance of stacks that are gone;
//   - the secrets of removed stacks whose volumes are gone;
//   - superseded versions of secrets and configs that are no longer used.
//
// It also writes the final status of tasks that no agent will report on, because they were never assigned or their
// node was deleted. It never decides that a task should stop.
package reap

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/monitor/status"
)

// defaultHistory is Swarm's default for the number of terminated tasks kept per slot.
const defaultHistory = 5

// slotPrefix begins the ID of every slot claim.
const slotPrefix = "slot/"

// Planner deletes obsolete records. A key is a service ID, auditKey, sessionsKey, maintenanceKey or keptSecretsKey, or
// has one of the prefixes nodePrefix, removedPrefix and versionPrefix.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "reap" }

// Keys returns the keys under which an event may have made records obsolete.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	return slices.Concat(p.taskAndClaimKeys(snap, e), affectedVersionKeys(snap, e), teamKeys(snap, e.Kind),
		maintenanceKeys(snap, e.Kind), keptSecretKeys(snap, e))
}

// taskAndClaimKeys returns the keys for an event, except those of superseded versions.
func (p Planner) taskAndClaimKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		switch {
		case t == nil:
			return []reconcile.Key{taskKey(old)}
		case t.IsAttachment() && old == nil: // its node may have been deleted concurrently
		case t.Files.From != "" && old != nil && old.IsKnownToHaveRun() != t.IsKnownToHaveRun(): // it has the files now
		case t.WantsToRun():
			return nil
		case old != nil && old.DesiredState == t.DesiredState && old.Ended() == t.Ended() && old.NodeID == t.NodeID:
			return nil
		}

		return []reconcile.Key{taskKey(t)}
	case cluster.KindClaim:
		if strings.HasPrefix(e.ID, removedPrefix) && e.Old == nil {
			return []reconcile.Key{reconcile.Key(e.ID)}
		}

		if rest, ok := strings.CutPrefix(e.ID, slotPrefix); ok && e.Old != nil && e.New != nil {
			id, _, _ := strings.Cut(rest, "/")
			return []reconcile.Key{reconcile.Key(id)}
		}
	case cluster.KindNode:
		if e.New != nil {
			return nil
		}

		var keys []reconcile.Key
		seen := map[reconcile.Key]bool{}
		for t := range snap.TasksByNode(e.ID) {
			if k := taskKey(t); !seen[k] {
				seen[k] = true
				keys = append(keys, k)
			}
		}

		return keys
	case cluster.KindService:
		old, _ := e.Old.(*cluster.Service)
		s, _ := e.New.(*cluster.Service)
		updateEnded := isUpdating(old) && !isUpdating(s)
		mayDropFiles := old != nil && cluster.KeepsFiles(&old.Spec) && (s == nil || s.Version != old.Version)
		if updateEnded || mayDropFiles {
			return []reconcile.Key{reconcile.Key(e.ID)}
		}
	case cluster.KindSwarm:
		old, _ := e.Old.(*cluster.Swarm)
		s, _ := e.New.(*cluster.Swarm)
		if old != nil && s != nil && historyLimit(old) != historyLimit(s) {
			return p.AllKeys(snap)
		}
	}

	return nil
}

// AllKeys returns the keys of all tasks, slot claims, tombstones and superseded versions, even if their service was
// deleted.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	seen := map[string]bool{}
	var keys []reconcile.Key
	add := func(id string) {
		if !seen[id] {
			seen[id] = true
			keys = append(keys, reconcile.Key(id))
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		add(string(taskKey(t)))
	}

	for c := range store.ListPrefix[*cluster.Claim](snap, slotPrefix) {
		id, _, _ := strings.Cut(strings.TrimPrefix(c.ID, slotPrefix), "/")
		add(id)
	}

	for c := range store.ListPrefix[*cluster.Claim](snap, removedPrefix) {
		add(c.ID)
	}

	return slices.Concat(keys, allVersionKeys(snap), teamKeys(snap, cluster.KindAudit, cluster.KindSession),
		maintenanceKeys(snap, cluster.KindMaintenance), []reconcile.Key{keptSecretsKey})
}

// nodePrefix, followed by a node ID, is the key of that node's attachments.
const nodePrefix = "node/"

// taskKey returns the key under which a task is planned.
func taskKey(t *cluster.Task) reconcile.Key {
	if t.IsAttachment() {
		return reconcile.Key(nodePrefix + t.NodeID)
	}
	return reconcile.Key(t.ServiceID)
}

// removedPrefix starts the ID of a tombstone, the claim that marks a node as removed. The ID is also its key.
var removedPrefix = cluster.ClaimRemoved("")

// planTombstone deletes a removed node's tombstone once all of its certificates must have expired. It stays while
// a volume names the node, since it holds the hostname by which the machine is known if it joins again.
func planTombstone(snap *store.Snapshot, id string, env reconcile.Env) reconcile.Plan {
	c, ok := store.Get[*cluster.Claim](snap, id)
	s := snap.Swarm()
	if !ok || s == nil {
		return reconcile.Plan{}
	}
	if expiry := env.DeletionTime(s.CertsExpiredAt(c.CreatedAt)); env.Now.Before(expiry) {
		return reconcile.Plan{ReplanAt: expiry}
	}

	for v := range store.List[*cluster.Volume](snap) {
		if slices.Contains(v.Nodes(), c.Owner) {
			return reconcile.Plan{ReplanAt: env.Now.Add(24 * time.Hour)}
		}
	}

	return reconcile.Plan{Groups: []store.Group{{
		Why:     "the removed node's certificates have expired",
		Changes: []store.Change{store.Delete(c)},
	}}}
}

// isUpdating reports whether the service, which may be nil, is being updated or rolled back.
func isUpdating(s *cluster.Service) bool {
	return s != nil && status.IsUpdating(&s.Service)
}

// historyLimit returns how many terminated tasks to keep per slot. A negative value means all.
func historyLimit(s *cluster.Swarm) int64 {
	if s == nil || s.Spec.Orchestration.TaskHistoryRetentionLimit == nil {
		return defaultHistory
	}
	return *s.Spec.Orchestration.TaskHistoryRetentionLimit
}

// Plan returns the deletions and final statuses for a key.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	id := string(key)
	if id == "" {
		return reconcile.Plan{}
	}
	if key == auditKey {
		return planAudit(snap, env)
	}
	if key == sessionsKey {
		return planSessions(snap, env)
	}
	if key == maintenanceKey {
		return planMaintenance(snap)
	}
	if key == keptSecretsKey {
		return planKeptSecrets(snap, env)
	}
	if strings.HasPrefix(id, removedPrefix) {
		return planTombstone(snap, id, env)
	}
	if file, ok := strings.CutPrefix(id, versionPrefix); ok {
		return planVersion(snap, file, env)
	}

	r := &reaper{
		snap:         snap,
		env:          env,
		keep:         historyLimit(snap.Swarm()),
		deletedNodes: map[string]bool{},
	}
	if node, ok := strings.CutPrefix(id, nodePrefix); ok {
		r.reapAttachments(node)
		return r.plan
	}

	if svc, ok := store.Get[*cluster.Service](snap, id); ok && isUpdating(svc) && r.keep == 0 {
		r.keep = 1 // the service planner counts the slots whose tasks failed
	}

	r.stoppedTemplate = findStoppedTemplate(snap, id)

	slots := map[string][]*cluster.Task{} // by the ID of the slot's claim
	for t := range snap.TasksByService(id) {
		slots[t.SlotClaim()] = append(slots[t.SlotClaim()], t)
	}

	for _, s := range slices.Sorted(maps.Keys(slots)) {
		c, _ := store.Get[*cluster.Claim](snap, s)
		r.reapSlot(slots[s], c)
	}

	r.reapSideTasks(id)

	for c := range store.ListPrefix[*cluster.Claim](snap, cluster.ClaimSlotPrefix(id)) {
		if slots[c.ID] == nil {
			r.addGroup("the slot has no task", store.Delete(c))
		}
	}

	return r.plan
}

// reaper accumulates the plan for one service or one node's attachments.
type reaper struct {
	snap         *store.Snapshot
	env          reconcile.Env
	keep         int64           // see historyLimit
	deletedNodes map[string]bool // cache of isNodeDeleted
	plan         reconcile.Plan

	stoppedTemplate *swarm.TaskSpec // see findStoppedTemplate
}

func (r *reaper) addGroup(why string, changes ...store.Change) {
	r.plan.Groups = append(r.plan.Groups, store.Group{Why: why, Changes: changes})
}

// reapSlot plans the tasks of one slot and its claim, which may be nil.
func (r *reaper) reapSlot(tasks []*cluster.Task, claim *cluster.Claim) {
	keepers := r.findFileKeepers(tasks, claim)
	isKeeper := func(t *cluster.Task) bool { return slices.Contains(keepers, t.ID) }

	var toDelete, history []*cluster.Task
	for _, t := range tasks {
		if t.WantsToRun() {
			continue
		}

		// No agent reports on a task that is unassigned or whose node was deleted.
		orphan := !t.Ended() && (neverAssigned(t) || r.isNodeDeleted(t.NodeID))
		switch {
		case t.DesiredState == swarm.TaskStateRemove && !isKeeper(t):
			if t.Ended() || orphan {
				toDelete = append(toDelete, t)
			}
		case orphan:
			r.setFinalStatus(t)
		case isUnclaimedCompletion(t, tasks, claim): // keep it
		case t.Ended() && (claim == nil || claim.Owner != t.ID): // the owner records that the slot has finished
			history = append(history, t)
		}
	}

	toDelete = append(toDelete, slices.DeleteFunc(r.excessHistory(history), isKeeper)...)
	if len(toDelete) == 0 {
		return
	}

	if len(toDelete) < len(tasks) || claim == nil {
		for _, t := range toDelete {
			r.addGroup("the task is obsolete", store.Delete(t))
		}

		return
	}

	// Delete the claim atomically with the slot's last tasks, so that it cannot leak.
	changes := []store.Change{store.Delete(claim)}
	for _, t := range toDelete {
		changes = append(changes, store.Delete(t))
	}

	r.addGroup("the slot is obsolete", changes...)
}

// reapSideTasks plans a service's side tasks, with those of one name as one slot's history. The latest stays whatever
// the limit, since the hooks planner or a client is to read its result.
func (r *reaper) reapSideTasks(serviceID string) {
	if r.keep == 0 {
		r.keep = 1
	}

	byName := map[string][]*cluster.Task{}
	for t := range r.snap.SideTasks(serviceID) {
		byName[t.Name()] = append(byName[t.Name()], t)
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r.reapSlot(byName[name], nil)
	}
}

// reapAttachments deletes the attachments of a deleted node, which can no longer release them itself.
func (r *reaper) reapAttachments(node string) {
	if !r.isNodeDeleted(node) {
		return
	}

	for t := range r.snap.TasksByNode(node) {
		if t.IsAttachment() {
			r.addGroup("the container's node is gone", store.Delete(t))
		}
	}
}

// isUnclaimedCompletion reports whether the task completed its job's slot while another task still holds the claim.
// It must be kept until the service planner has given it the claim.
func isUnclaimedCompletion(t *cluster.Task, tasks []*cluster.Task, claim *cluster.Claim) bool {
	if claim == nil || t.JobIteration == nil || t.Status.State != swarm.TaskStateComplete {
		return false
	}

	i := slices.IndexFunc(tasks, func(o *cluster.Task) bool { return o.ID == claim.Owner })
	if i < 0 {
		return false
	}

	owner := tasks[i]
	sameRun := owner.JobIteration != nil && *owner.JobIteration == *t.JobIteration
	return sameRun && owner.Status.State != swarm.TaskStateComplete
}

// excessHistory returns those of a slot's terminated tasks that exceed the history limit. The newest are kept.
func (r *reaper) excessHistory(history []*cluster.Task) []*cluster.Task {
	keep := r.keep
	if keep < 0 {
		return nil
	}

	for _, t := range history {
		// The service planner needs enough history to enforce MaxAttempts.
		rp := t.Spec.RestartPolicy
		if rp != nil && rp.MaxAttempts != nil && *rp.MaxAttempts > 0 && *rp.MaxAttempts < 1<<31 {
			keep = max(keep, int64(*rp.MaxAttempts)+1)
		}
	}

	if int64(len(history)) <= keep {
		return nil
	}

	slices.SortFunc(history, func(a, b *cluster.Task) int {
		return cmp.Or(
			b.CreatedAt.Compare(a.CreatedAt),
			cmp.Compare(b.Version.Index, a.Version.Index),
			cmp.Compare(a.ID, b.ID),
		)
	})
	return history[keep:]
}

// neverAssigned reports whether the task has not reached any node. A global task has a NodeID even before that.
func neverAssigned(t *cluster.Task) bool {
	return t.NodeID == "" || cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
}

func (r *reaper) isNodeDeleted(id string) bool {
	gone, ok := r.deletedNodes[id]
	if !ok {
		_, exists := store.Get[*cluster.Node](r.snap, id)
		gone = !exists
		r.deletedNodes[id] = gone
	}
	return gone
}

// setFinalStatus terminates a task that no agent will report on. It writes both spec and state, so that it conflicts
// with a concurrent placement.
func (r *reaper) setFinalStatus(t *cluster.Task) {
	c := cluster.ShallowCopy(t)
	c.Status.Timestamp, c.Status.Err = r.env.Now, ""
	c.Status.State, c.Status.Message = swarm.TaskStateShutdown, "shutdown"
	why := "the task never had a node"
	if !neverAssigned(t) {
		c.Status.State, c.Status.Message = swarm.TaskStateOrphaned, "Task belonged to a node that has been deleted"
		why = "the task's node is gone"
	}

	r.addGroup(why, store.PutBoth(c))
}
