package operation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/monitor/status"
)

// Turn is what a running operation does next. If it has no Steps, WaitsFor or Failure, the operation has succeeded.
type Turn struct {
	// Steps are due now.
	Steps []cluster.OperationStep
	// Deletion is the volume that its node must delete now.
	Deletion *cluster.OperationStep
	// WaitsFor says what comes first, and ChangesAt is when that may change although no record does.
	WaitsFor  string
	ChangesAt time.Time
	// LateTasks have had their time to stop, and must be killed.
	LateTasks []*cluster.Task
	Failure   string
	// DownNodes has the host names of the nodes whose tasks cannot be awaited.
	DownNodes []string
}

// NextTurn returns the next turn of a running operation, at a moment in swarm time.
func NextTurn(snap *store.Snapshot, op *cluster.Operation, now time.Time) Turn {
	made, next, isStageBegun := splitSteps(op)
	if isStageBegun {
		return Turn{}.goOn(next)
	}

	var t Turn
	state := State{Snap: snap, Now: now, Stack: op.Stack}
	if op.Action.EndsTasks() {
		t = awaitEnd(state, op, made)
	} else {
		t = awaitStart(state, op, made, next)
	}

	deadline := op.MovedAt.Add(op.Timeout)
	switch {
	case t.Failure == "" && t.WaitsFor == "":
		t = t.goOn(next)
	case t.Failure == "" && now.Before(deadline):
		t.ChangesAt = order.Earliest(t.ChangesAt, deadline)
	default:
		if t.Failure == "" {
			t.Failure = fmt.Sprintf("timed out after %s: %s", op.Timeout, t.WaitsFor)
		}
		if services := listServices(snap, next); len(services) > 0 {
			t.Failure += "\nShoal did not go on to " + strings.Join(state.shortenAll(services), ", ")
		}
	}
	return t
}

// goOn returns the turn with the steps that are due. Only its node can delete a volume, so the operation waits for
// that.
func (t Turn) goOn(next []cluster.OperationStep) Turn {
	if len(next) > 0 && next[0].Object == cluster.KindVolume {
		t.Deletion, t.WaitsFor = &next[0], "volume "+next[0].Name+" is being deleted on "+next[0].Node
	} else {
		t.Steps = next
	}
	return t
}

// splitSteps returns the steps that were made, and those that are left of the stage that comes next.
func splitSteps(op *cluster.Operation) (made, next []cluster.OperationStep, isStageBegun bool) {
	for _, stage := range op.Stages {
		if done := op.Made - len(made); done < len(stage) {
			return append(made, stage[:done]...), stage[done:], done > 0 || len(made) == 0
		}
		made = append(made, stage...)
	}
	return made, nil, false
}

// awaitEnd waits until no reachable node runs a replica of the services that were stopped or removed.
func awaitEnd(state State, op *cluster.Operation, made []cluster.OperationStep) (t Turn) {
	for _, step := range made {
		if p := state.Snap.Preview(step.ID); step.Object == cluster.KindPreview && p != nil {
			t.WaitsFor = strings.TrimSuffix("preview "+p.ID+" is still being removed: "+p.Problem, ": ")
		}
		if step.Object != cluster.KindService {
			continue
		}

		if s, exists := store.Get[*cluster.Service](state.Snap, step.ID); exists && !cluster.IsStopped(&s.Spec) {
			return Turn{Failure: "another command has started " + state.shorten(s) + " meanwhile"}
		}
		for task := range state.Snap.TasksByService(step.ID) {
			t.awaitTask(state, op, task)
		}
	}

	slices.Sort(t.DownNodes)
	t.DownNodes = slices.Compact(t.DownNodes)
	return t
}

// awaitTask adds a task to the turn of a stop or a removal, unless it has ended.
func (t *Turn) awaitTask(state State, op *cluster.Operation, task *cluster.Task) {
	isReplica := task.Side == nil
	if !task.OccupiesNode() || (!isReplica && op.Action == cluster.OperationStop) {
		return
	}

	// The state of a task on a node that is down is never updated.
	if !state.Snap.MayBeRunning(task) {
		if n, exists := store.Get[*cluster.Node](state.Snap, task.NodeID); exists {
			t.DownNodes = append(t.DownNodes, n.Description.Hostname)
		}
		return
	}

	hasProcess := task.Status.State == swarm.TaskStateRunning || task.Status.State == swarm.TaskStateStarting
	if !hasProcess && op.Action == cluster.OperationStop {
		return
	}

	t.WaitsFor = fmt.Sprintf("task %s is %s", task.ID, task.Status.State)
	if op.KillAfter == nil || !isReplica || !hasProcess || task.Status.ContainerStatus == nil {
		return
	}
	if killAt := op.MovedAt.Add(*op.KillAfter); state.Now.Before(killAt) {
		t.ChangesAt = killAt
	} else {
		t.LateTasks = append(t.LateTasks, task)
	}
}

// awaitStart waits until the next services may start or, after the last stage, until all are up.
func awaitStart(state State, op *cluster.Operation, made, next []cluster.OperationStep) Turn {
	p, started := newProgress(state), listServices(state.Snap, made)
	for _, step := range made {
		if _, exists := store.Get[*cluster.Service](state.Snap, step.ID); !exists && step.Object == cluster.KindService {
			return Turn{Failure: "another command has removed " + step.Name + " meanwhile"}
		}
	}

	if starting := listServices(state.Snap, next); len(starting) > 0 {
		return p.awaitDependencies(op, newServiceSet(started), starting)
	}

	var goals []depends.Need
	for _, s := range started {
		goals = append(goals, depends.Need{Service: s})
	}
	if t := p.awaitAll(goals); t.WaitsFor != "" || t.Failure != "" || len(next) > 0 {
		return t
	}

	if made[len(made)-1].Object == cluster.KindStack {
		return awaitWaking(state)
	}
	if op.Action == cluster.OperationStart {
		return Turn{Failure: describePauses(state, started)}
	}
	return Turn{}
}

// awaitDependencies waits until the started services meet the conditions under which the next ones need them.
func (p progress) awaitDependencies(op *cluster.Operation, started serviceSet, next []*cluster.Service) Turn {
	var needs, backends []depends.Need
	var patience time.Duration
	graph := newGraph(p.Snap, p.Stack)
	for _, s := range next {
		isRunningProxy := cluster.MustKeepRunning(&s.Spec) && !cluster.IsStopped(&s.Spec)
		for _, n := range graph.listNeeds(s) {
			if !started[n.Service.ID] {
				continue
			}

			needs = append(needs, n)
			if isRunningProxy {
				backends = append(backends, depends.Need{Service: n.Service})
				patience = max(patience, cluster.QueueTimeout(&n.Service.Spec))
			}
		}
	}

	if t := p.awaitAll(needs); t.WaitsFor != "" || t.Failure != "" {
		return t
	}

	// A request waits in a proxy while the backends start, and would not outlast the proxy's own restart. This wait
	// ends when such requests would, because a backend may need a later service to get ready. The last wait reports a
	// failure.
	giveUpAt := op.MovedAt.Add(min(patience, op.Timeout))
	if t := p.awaitAll(backends); t.Failure == "" && p.Now.Before(giveUpAt) {
		t.ChangesAt = order.Earliest(t.ChangesAt, giveUpAt)
		return t
	}
	return Turn{}
}

// awaitAll waits until each service meets its condition, and fails with the first that has failed.
func (p progress) awaitAll(goals []depends.Need) (t Turn) {
	for _, goal := range goals {
		if p.meets(goal.Service, goal.Condition) {
			continue
		}

		verdict := p.Verdict(goal.Service.Spec.Name)
		if verdict.State == status.Failed {
			return Turn{Failure: p.explain(goal.Service)}
		}
		if t.WaitsFor == "" {
			t.WaitsFor = p.explain(goal.Service)
		}
		t.ChangesAt = order.Earliest(t.ChangesAt, verdict.ChangesAt)
	}
	return t
}

func awaitWaking(state State) Turn {
	sleep := idle.Describe(state.Snap, state.Stack, nil, state.Now)
	description := fmt.Sprintf("stack %s is %s", state.Stack, sleep)
	switch sleep.State {
	case shoalapi.Awake:
		return Turn{}
	case shoalapi.Waking:
		return Turn{WaitsFor: description}
	}
	return Turn{Failure: description}
}

// describePauses returns a line for each paused task of the services. It counts as running, and a start does not help.
func describePauses(state State, services []*cluster.Service) string {
	var lines []string
	for _, s := range services {
		for _, f := range status.Diagnose(state.Snap, s, state.Now) {
			if f.Kind == cluster.FindingPaused {
				lines = append(lines, f.String())
			}
		}
	}
	return strings.Join(lines, "\n")
}
