package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile/liveness"
	"shoal.dev/shoal/internal/store"
)

// agent is a node: what its engine runs and what its kernel routes.
type agent struct {
	world         *world
	id            string
	alive         bool
	connected     bool
	stallPercent  int  // chance in percent that a step does nothing but heartbeat
	lossy         bool // statuses get lost and come twice
	synced        bool // it has had the whole state since it was connected
	lastContact   time.Time
	lastHeartbeat time.Time
	version       uint64 // version of the state that it knows
	tasks         map[string]*localTask
	routes        map[string]string // address to task, in its kernel
}

// localTask is a task as the node knows it.
type localTask struct {
	id       string
	addr     string
	port     string // that it publishes on the node
	job      bool   // its container ends by itself
	badImage bool   // its image is not there, until the faults are over
	state    swarm.TaskState
	desired  swarm.TaskState
	held     bool // to be stopped, but not yet
	reported swarm.TaskState
	exitAt   time.Time // zero: it runs on
}

// running says whether the task's container runs.
func (task *localTask) running() bool { return task.state == swarm.TaskStateRunning }

// connect begins a session.
func (a *agent) connect() {
	a.connected = true
	a.synced = false
	for _, task := range a.tasks {
		task.reported = "" // a session begins with everything
	}
}

// step is a heartbeat, new assignments, a little progress and reports.
func (a *agent) step() {
	if !a.alive {
		return
	}

	m := a.world.leader
	now := m.store.Now()
	if a.connected && now.Sub(a.lastHeartbeat) >= liveness.DefaultPeriod/2 {
		a.lastHeartbeat = now
	}

	if a.connected {
		m.lastHeard[a.id] = now
		a.lastContact = now
	}

	if a.world.rng.IntN(100) < a.stallPercent {
		return
	}

	if a.connected {
		a.fetchAssignments()
	}

	for _, id := range slices.Sorted(maps.Keys(a.tasks)) {
		a.advanceTask(a.tasks[id], now)
	}

	if a.connected {
		a.reportStatuses(now)
	}
}

// fetchAssignments takes the state from the leader or from a manager that is behind it, but never goes back.
func (a *agent) fetchAssignments() {
	m := a.world.leader
	if a.world.faultChance(50) {
		m = a.world.managers[a.world.rng.IntN(len(a.world.managers))]
	}

	if a.world.faultChance(70) {
		m.catchUp()
	}

	if m.store.Index() < a.version {
		return // it waits until the manager has caught up
	}

	snap := m.store.Snapshot()
	if _, ok := store.Get[*cluster.Node](snap, a.id); !ok {
		return // a manager that does not know a node tells it nothing
	}

	a.version = snap.Index()
	assigned := map[string]*cluster.Task{}
	for t := range snap.TasksByNode(a.id) {
		if !isPlaced(t) {
			continue
		}

		assigned[t.ID] = t
	}

	for id := range a.tasks { // the order does not matter
		if assigned[id] == nil {
			delete(a.tasks, id) // it stops and removes what it is not to run
		}
	}

	for id, t := range assigned {
		task := a.tasks[id]
		if task == nil {
			if t.Ended() {
				continue
			}

			task = &localTask{
				id:       id,
				job:      t.JobIteration != nil,
				badImage: t.Spec.ContainerSpec.Image == badImage,
				state:    swarm.TaskStateAssigned,
				reported: swarm.TaskStateAssigned,
			}
			a.tasks[id] = task
		}

		for _, p := range t.HostPorts {
			task.port = fmt.Sprint(p.Protocol, p.PublishedPort)
		}

		task.desired = t.DesiredState
		task.held = t.Held()
		for _, n := range t.NetworksAttachments {
			task.addr = n.Addresses[0].Addr().String()
		}
	}

	a.routes = map[string]string{}
	for t := range store.List[*cluster.Task](snap) {
		if isPlaced(t) && !t.Ended() {
			for _, n := range t.NetworksAttachments {
				for _, p := range n.Addresses {
					a.routes[p.Addr().String()] = t.ID
				}
			}
		}
	}

	a.synced = true
	a.world.leader.applied[a.id] = a.version
	a.world.checkRoutes(a)
}

var startupStates = []swarm.TaskState{
	swarm.TaskStateAssigned, swarm.TaskStateAccepted, swarm.TaskStatePreparing, swarm.TaskStateReady,
	swarm.TaskStateStarting, swarm.TaskStateRunning,
}

// advanceTask moves a task on.
func (a *agent) advanceTask(task *localTask, now time.Time) {
	w := a.world
	switch {
	case cluster.Terminal(task.state):
	case task.held:
	case cluster.Before(swarm.TaskStateComplete, task.desired):
		if !w.faultChance(60) { // it takes its time to stop
			task.state = swarm.TaskStateShutdown
		}
	case task.running():
		if !task.exitAt.IsZero() && now.After(task.exitAt) && (w.faults || task.job) {
			task.state = swarm.TaskStateFailed
			if w.rng.IntN(3) == 0 || task.job && !w.faultChance(40) {
				task.state = swarm.TaskStateComplete
			}

			if task.job && task.state == swarm.TaskStateComplete {
				w.stats.Completed++
				break
			}

			w.stats.Failed++
		}
	default:
		for range 1 + w.rng.IntN(3) {
			if task.state == swarm.TaskStateReady && task.desired == swarm.TaskStateReady || task.running() {
				break
			}

			if task.state == swarm.TaskStatePreparing && (task.badImage && w.faults || w.faultChance(5)) {
				task.state = swarm.TaskStateRejected
				break
			}

			task.state = startupStates[slices.Index(startupStates, task.state)+1]
		}

		if task.running() {
			w.stats.Started++
			if w.faultChance(25) || task.job {
				task.exitAt = now.Add(time.Duration(w.rng.IntN(20_000)) * time.Millisecond)
			}

			if task.job {
				task.exitAt = task.exitAt.Add(-task.exitAt.Sub(now) * 3 / 4)
			}

			w.checkContainers(a, task)
		}
	}
}

// reportStatuses writes statuses, as dispatch does: never backwards, and only of the node's own tasks.
func (a *agent) reportStatuses(now time.Time) {
	w := a.world
	states := map[string]swarm.TaskState{}
	for _, id := range slices.Sorted(maps.Keys(a.tasks)) {
		task := a.tasks[id]
		if task.reported == task.state {
			if !a.lossy || w.rng.IntN(4) > 0 {
				continue // otherwise it comes twice
			}
		}

		if a.lossy && w.rng.IntN(2) == 0 {
			continue // lost on the way; it is sent again
		}

		states[id] = task.state
	}

	if len(states) == 0 {
		return
	}

	ok := w.update("", func(tx *store.Tx) error {
		for _, id := range slices.Sorted(maps.Keys(states)) {
			t, found := store.Get[*cluster.Task](tx.Snapshot, id)
			if !found || t.NodeID != a.id || !cluster.Before(t.Status.State, states[id]) || t.Ended() {
				continue
			}

			c := t.Clone().(*cluster.Task)
			st := c.Status
			st.State, st.Timestamp = states[id], now
			c.SetStatus(st, now)
			tx.Write(store.PutState(c))
		}

		return nil
	})
	for _, id := range slices.Sorted(maps.Keys(states)) {
		if task := a.tasks[id]; ok && task.reported != states[id] {
			task.reported = states[id]
			w.tracef("%s: task %s is %s", a.id, id, states[id])
		}
	}
}
