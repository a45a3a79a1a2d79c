package placement

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// Forecast tells, before a rollout stops a service's tasks, whether their successors would get a node. It counts what
// the stops free, and what the successors of earlier stops will take, also those of other services.
type Forecast struct {
	svc    *cluster.Service
	placer *placer
	deps   dependencyCache
	quotas *policy.Ledger
	// isCrowded means that no node has room unless a task stops there.
	isCrowded bool
}

// NewForecast returns the forecast for tasks with the service's template.
func NewForecast(snap *store.Snapshot, svc *cluster.Service, env reconcile.Env) *Forecast {
	pl := newNodeSet(snap).newPlacer(homes.NextTask(svc, 0), env.Now)
	if pl.cpuNeeded > 0 || pl.memoryNeeded > 0 || len(pl.generic) > 0 || len(pl.ports) > 0 || pl.maxReplicas > 0 {
		pl.nodes.completeReplacements(env)
	}

	return &Forecast{
		svc:    svc,
		placer: pl,
		deps:   dependencyCache{snap: snap},
		quotas: policy.NewLedger(snap),
	}
}

// Replace returns why the successor of a running task would have to wait even after that has stopped. If it would
// not, Replace returns "" and counts the task as replaced.
func (f *Forecast) Replace(old *cluster.Task) (obstacle string) {
	next := homes.NextTask(f.svc, old.Slot)
	if old.Global {
		next.Global, next.NodeID = true, old.NodeID
	}
	if !f.quotas.FitsWithout(next, old) {
		return f.quotas.WaitReason(next)
	}

	pl := f.placer
	undo := pl.release(old)
	allowed := pl.candidatesFor(next)
	isFree := len(allowed) == len(pl.candidates)
	if f.isCrowded {
		allowed = onlyNode(allowed, old.NodeID)
	}

	if pl.reserveSuccessor(next, allowed, old.NodeID) {
		f.isCrowded = false
		f.quotas.Remove(old)
		f.quotas.Add(next)
		return ""
	}

	defer undo()
	f.isCrowded = f.isCrowded || isFree
	for _, own := range pl.candidateOn(old.NodeID) { // its disk is not the reason
		defer func(blocked int) { own.blocked = blocked }(own.blocked)
		own.blocked = own.blockedOwn
	}
	return pl.rejectionMessage(next)
}

// Remove counts a task as stopped without a successor.
func (f *Forecast) Remove(old *cluster.Task) {
	if old.OccupiesNode() {
		f.placer.release(old)
		f.quotas.Remove(old)
	}
}

// DependencyWait describes the dependencies for which any new task of the service waits, or returns "".
func (f *Forecast) DependencyWait() string { return f.deps.waitReason(f.placer.task) }

// reserveSuccessor reserves room for t on its predecessor's node, or else on any, and reports whether there was some.
// It uses no ranking, since those rely on nodes only getting fuller.
func (pl *placer) reserveSuccessor(t *cluster.Task, allowed []*candidate, ownNode string) bool {
	if own := onlyNode(allowed, ownNode); len(own) > 0 && pl.failingFilter(own[0].asOwner()) == noFilter {
		pl.reserveOn(own[0], t)
		return true
	}

	i := slices.IndexFunc(allowed, func(cand *candidate) bool { return pl.failingFilter(cand) == noFilter })
	if i >= 0 {
		pl.reserveOn(allowed[i], t)
	}
	return i >= 0
}

// completeReplacements gives each waiting task of a rollout its room, and frees that of the task that stops for it.
func (set *nodeSet) completeReplacements(env reconcile.Env) {
	placers := map[string]*placer{}
	occupants := map[string][]*cluster.Task{} // by the slot's claim
	for _, state := range []swarm.TaskState{swarm.TaskStatePending, swarm.TaskStateNew} {
		for t := range env.WaitingTasks(set.snap, state) {
			if !t.WantsToRun() || !isOfRollout(set.snap, t) {
				continue
			}

			pl := placers[t.ServiceID]
			if pl == nil {
				for old := range set.snap.TasksByService(t.ServiceID) {
					if old.OccupiesNode() {
						occupants[old.SlotClaim()] = append(occupants[old.SlotClaim()], old)
					}
				}
			}
			if pl == nil || !sameRequirements(pl.task, t) {
				pl = set.newPlacer(t, env.Now)
				placers[t.ServiceID] = pl
			}

			pl.completeReplacement(t, occupants[t.SlotClaim()])
			delete(occupants, t.SlotClaim())
		}
	}
}

func (pl *placer) completeReplacement(t *cluster.Task, predecessors []*cluster.Task) {
	ownNode := ""
	var undos []func()
	for _, old := range predecessors {
		undos = append(undos, pl.release(old))
		ownNode = old.NodeID
	}

	if !pl.reserveSuccessor(t, pl.candidatesFor(t), ownNode) {
		for _, undo := range undos { // a stand-in stays
			undo()
		}
	}
}

// isOfRollout reports whether the task is a replica of a service that is replacing its tasks.
func isOfRollout(snap *store.Snapshot, t *cluster.Task) bool {
	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	return ok && status.IsUpdating(&svc.Service) && !svc.KeepsPrevious() && !t.IsSide()
}

// successorsFirst moves the tasks of rollouts to the front, and first those that have waited for another to stop. A
// task that has been pending for long would otherwise take the room that a stop has freed for them.
func successorsFirst(snap *store.Snapshot, tasks []*cluster.Task) {
	rolling := map[*cluster.Task]bool{}
	for _, t := range tasks {
		if isOfRollout(snap, t) {
			rolling[t] = true
		}
	}
	if len(rolling) == 0 {
		return
	}

	hasWaited := func(t *cluster.Task) bool { return rolling[t] && !t.StartAt.IsZero() }
	slices.SortStableFunc(tasks, func(a, b *cluster.Task) int {
		return cmp.Or(order.TrueFirst(hasWaited(a), hasWaited(b)), order.TrueFirst(rolling[a], rolling[b]))
	})
}
