// Package idle is the planner that puts idle stacks to sleep, and wakes them. It writes [cluster.Service.Sleep], whose
// phases package sleep draws, and opens the gaps through which a waking stack's services wait for each other. Package
// service stops and starts the tasks. See docs/internals/design/sleep.md.
//
// obstacles.go says which stacks cannot sleep, use.go when a stack is idle, needs.go what wakes it, memory.go
// whether it fits, turns.go when it starts, and visitors.go when its visitors get in. workers.go and room.go keep it
// awake for background work, and if it could not wake. The planner has one key, because all stacks share one queue.
package idle

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// Key is the planner's only key.
	Key reconcile.Key = "all"

	// settleTimeout is how long the edges may take to confirm that a stack is unused. Requests do not wait for it, since
	// each of them calls the sleep off.
	settleTimeout = 10 * time.Second
	// reportInterval is the pause before the planner looks again for a node's report that it is waiting for.
	reportInterval = 2 * time.Second
	// obstacleInterval is the pause before it looks again at an idle stack that cannot sleep.
	obstacleInterval = 30 * time.Second
	// maxCrashes is how often a waking service may fail before it counts as down. One may only have started too early.
	maxCrashes = 3
)

// Observer is an optional interface of a [reconcile.Observed]. Without it, no stack falls asleep.
type Observer interface {
	// Use returns what the node's last heartbeat said about the services that may sleep, and when. It may be nil.
	Use(nodeID string) (report *sleep.Report, at time.Time)
}

// Planner takes stacks through the phases of their sleep.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "idle" }

// AllKeys returns the one key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{Key} }

// Keys returns the key if the event concerns a node, or a stack with a service that may sleep.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	var stack string
	switch o := cmp.Or(e.New, e.Old).(type) {
	case *cluster.Service:
		stack = findConcernedStack(o)
	case *cluster.Task:
		stack = o.Labels[cluster.LabelStack]
	case *cluster.Stack:
		stack = o.ID
	case *cluster.Volume:
		if o.Settings.Backup.Before == "" {
			return nil
		}
	case *cluster.Node, *cluster.Edge:
	default:
		return nil
	}

	for s := range snap.Sleepers() {
		if stack == "" || stackOf(s) == stack {
			return p.AllKeys(snap)
		}
	}
	return nil
}

func stackOf(s *cluster.Service) string { return s.Spec.Labels[cluster.LabelStack] }

// Plan takes each stack one step further.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	b := newPlanBuilder(snap, env)

	var wanted []wakeRequest
	for _, s := range b.stacks {
		switch {
		case s.isAny(sleep.Settling):
			b.planSettling(s)
		case s.isAny(sleep.Asleep):
			if cause := b.findCause(s); cause != "" {
				wanted = append(wanted, wakeRequest{s, cause, cmp.Or(s.state().WantedAt, env.Now)})
			} else {
				b.withdrawRequest(s)
			}
		case s.isAny(sleep.Waking):
			b.planWaking(s)
		default:
			b.planAwake(s)
		}
	}

	b.wakeInOrder(wanted)
	return b.plan
}

// stack holds the services of a stack that may sleep, or have yet to wake.
type stack struct {
	name     string
	sleepers []*cluster.Service
}

func (s stack) isAny(p sleep.Phase) bool {
	return slices.ContainsFunc(s.sleepers, func(svc *cluster.Service) bool { return svc.Sleep.Is(p) })
}

func (s stack) isDormant() bool {
	return slices.ContainsFunc(s.sleepers, func(svc *cluster.Service) bool { return svc.Sleep.IsDormant() })
}

// state returns the state of one of the services, for the fields that they share. It is zero if all are awake.
func (s stack) state() sleep.State {
	for _, svc := range s.sleepers {
		if svc.Sleep != nil {
			return *svc.Sleep
		}
	}
	return sleep.State{}
}

// sleepAfter returns the longest time that one of the services asks for.
func (s stack) sleepAfter() (after time.Duration) {
	for _, svc := range s.sleepers {
		after = max(after, cluster.SleepAfter(&svc.Spec))
	}
	return after
}

// planBuilder accumulates the plan.
type planBuilder struct {
	snap   *store.Snapshot
	env    reconcile.Env
	plan   reconcile.Plan
	stacks []stack // sorted by name

	// edges holds the nodes that may be serving requests, and dumped the volumes with a dump hook, by stack.
	edges  []*cluster.Node
	dumped map[string][]*cluster.Volume

	callers callers
}

func newPlanBuilder(snap *store.Snapshot, env reconcile.Env) *planBuilder {
	byName := map[string][]*cluster.Service{}
	for svc := range snap.Sleepers() {
		byName[stackOf(svc)] = append(byName[stackOf(svc)], svc)
	}

	b := &planBuilder{snap: snap, env: env}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		b.stacks = append(b.stacks, stack{name, byName[name]})
	}
	if len(b.stacks) > 0 {
		b.edges, b.dumped = listEdges(snap), listDumpedVolumes(snap)
	}
	return b
}

func (b *planBuilder) findStack(name string) stack {
	if i := slices.IndexFunc(b.stacks, func(s stack) bool { return s.name == name }); i >= 0 {
		return b.stacks[i]
	}
	return stack{name: name}
}

func (b *planBuilder) replanAt(at time.Time) {
	b.plan.ReplanAt = order.Earliest(b.plan.ReplanAt, at)
}

// change adds one group that edits the state of the services. edit gets a copy with its own [sleep.State], if any.
func (b *planBuilder) change(why string, services []*cluster.Service, edit func(*cluster.Service)) {
	var changes []store.Change
	for _, old := range services {
		svc := cluster.ShallowCopy(old)
		if old.Sleep != nil {
			svc.Sleep = new(*old.Sleep)
		}

		edit(svc)
		if !reflect.DeepEqual(svc.Sleep, old.Sleep) {
			changes = append(changes, store.PutState(svc))
		}
	}

	if len(changes) > 0 {
		b.plan.Groups = append(b.plan.Groups, store.Group{Why: why, Changes: changes})
	}
}

func (b *planBuilder) setAwake(s stack, why string) {
	b.change("stack "+s.name+" is awake: "+why, s.sleepers, func(svc *cluster.Service) { svc.Sleep = nil })
}

// planAwake lets a stack begin to settle once it has been idle for long enough.
func (b *planBuilder) planAwake(s stack) {
	isBackingUp := s.isAny(sleep.BackingUp)
	if isBackingUp && b.isUsedDuringBackup(s) {
		b.setAwake(s, "it has been used during its backup")
		return
	}

	if reason, lookAgainAt := b.findReasonToStayAwake(s); reason != "" {
		b.replanAt(lookAgainAt)
		return
	}

	usedUntil := b.env.Now
	if isBackingUp {
		usedUntil = s.state().UsedUntil
	}
	b.change("stack "+s.name+" is idle", s.sleepers, func(svc *cluster.Service) {
		svc.Sleep = newSettlingState(b.snap, svc, b.env.Now)
		svc.Sleep.UsedUntil = usedUntil
	})
}

func newSettlingState(snap *store.Snapshot, svc *cluster.Service, now time.Time) *sleep.State {
	return &sleep.State{
		Phase:       sleep.Settling,
		Since:       now,
		Nap:         snap.Index(),
		SpecVersion: svc.Version.Index,
		UsedUntil:   now,
	}
}

// planSettling lets the tasks stop once each edge keeps new requests waiting, and has no open one.
func (b *planBuilder) planSettling(s stack) {
	state := s.state()
	switch deadline := state.Since.Add(settleTimeout); {
	case b.findCause(s) != "":
		b.setAwake(s, "it is needed")
	case !state.IsForced && b.hasJustBeenUsed(s):
		b.setAwake(s, "it has just been used")
	case b.haveEdgesConfirmed(s) && b.haveCallersConfirmed(s) && !b.hasOpenSession(s):
		b.change("stack "+s.name+" falls asleep", s.sleepers, func(svc *cluster.Service) {
			svc.Sleep.Phase, svc.Sleep.Since = sleep.Asleep, b.env.Now
			svc.Sleep.IsForced, svc.Sleep.Memory = false, b.measureMemory(svc)
		})
	case b.env.Now.Before(deadline):
		b.replanAt(deadline)
	case b.hasOpenSession(s):
		b.setAwake(s, "it has an open session")
	default:
		b.setAwake(s, "a node has not confirmed its sleep")
	}
}

// withdrawRequest takes a stack that is no longer asked for out of the queue for memory. A shortage stays until the
// stack would fit, or else the site would look sound between two visitors who both get an error.
func (b *planBuilder) withdrawRequest(s stack) {
	shortage := s.state().Shortage
	if shortage != "" {
		if present, isKnown := b.findShortage(s, nil); isKnown && present == "" {
			shortage = ""
		}
		b.replanAt(b.env.Now.Add(obstacleInterval))
	}

	b.change("stack "+s.name+" is no longer asked for", s.sleepers, func(svc *cluster.Service) {
		if svc.Sleep != nil {
			svc.Sleep.Cause, svc.Sleep.WantedAt, svc.Sleep.Shortage, svc.Sleep.StopTime = "", time.Time{}, shortage, 0
		}
	})
}

// wake lets the services of a stack start.
func (b *planBuilder) wake(r wakeRequest) {
	b.change("stack "+r.name+" wakes for "+string(r.cause), r.sleepers, func(svc *cluster.Service) {
		if svc.Sleep == nil { // it was added while the others slept
			return
		}

		svc.Sleep.Phase, svc.Sleep.Since = sleep.Waking, b.env.Now
		svc.Sleep.Cause, svc.Sleep.WantedAt, svc.Sleep.Shortage = r.cause, r.since, ""

		// A program may connect to another before that listens. A lone service is spared the change to the firewall.
		if len(r.sleepers) > 1 {
			svc.Gap = cluster.NewGap(&svc.Spec, b.env.Now)
			svc.Sleep.AwaitsStack = svc.WantsEdge()
		}
	})
}

// planWaking ends the waking of each service that has started, or has taken too long.
func (b *planBuilder) planWaking(s stack) {
	// A deploy waits for the stack to wake, and may be the fix for a service that no longer starts.
	isAbandoned := b.isRollingOut(s) && slices.ContainsFunc(s.sleepers, b.hasFailedToWake)

	b.change("services of stack "+s.name+" have woken", s.sleepers, func(svc *cluster.Service) {
		if !svc.Sleep.Is(sleep.Waking) {
			return
		}

		b.instructEdge(s, svc)
		deadline := svc.Sleep.Since.Add(sleep.MaxWakeTime)
		switch {
		case isAbandoned, !b.env.Now.Before(deadline), b.countCrashes(svc) >= maxCrashes:
			svc.Sleep = nil
		case len(b.listStarting(svc)) > 0, svc.Sleep.AwaitsStack:
			b.replanAt(deadline)
		case len(b.listUnmeasured(svc)) > 0: // the next stack in the queue would be promised their memory
			b.replanAt(b.env.Now.Add(reportInterval))
		case svc.Sleep.Cause == sleep.ForBackup, svc.Sleep.Cause == sleep.ForRestore: // it soon sleeps again
			svc.Sleep.Phase, svc.Sleep.Since = sleep.BackingUp, b.env.Now
		case b.snap.StackOf(svc).ActiveRestore() != nil: // it may have stopped the task, and requests must go on waiting
			svc.Sleep, svc.Gap = nil, cluster.NewGap(&svc.Spec, b.env.Now)
		default:
			svc.Sleep = nil
		}
	})
}

// listStarting returns the service's tasks that should run, and do not yet.
func (b *planBuilder) listStarting(svc *cluster.Service) (tasks []*cluster.Task) {
	for t := range b.snap.TasksByService(svc.ID) {
		if t.WantsToRun() && t.Status.State != swarm.TaskStateRunning {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// countCrashes returns how many of a waking service's tasks have failed since it began to wake.
func (b *planBuilder) countCrashes(svc *cluster.Service) (count int) {
	for t := range b.snap.TasksByService(svc.ID) {
		if status.HasFailed(t) && t.EndedAt.After(svc.Sleep.Since) {
			count++
		}
	}
	return count
}

func (b *planBuilder) hasFailedToWake(svc *cluster.Service) bool {
	if !svc.Sleep.Is(sleep.Waking) {
		return false
	}

	hasNoNode := func(t *cluster.Task) bool {
		return t.NodeID == "" && t.Status.Err != "" && t.CreatedAt.Before(svc.Sleep.Since)
	}
	return b.countCrashes(svc) > 0 || slices.ContainsFunc(b.listStarting(svc), hasNoNode)
}
