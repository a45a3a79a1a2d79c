package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/volume/homes"
)

// Some pulls are slow, so that other events meet an update that waits for one.
const (
	slowPullPercent = 10
	slowPullTime    = 20 * time.Second
)

// agent simulates a node: the containers it runs and the routes in its kernel.
type agent struct {
	world         *world
	id            string
	alive         bool
	connected     bool
	stallPercent  int  // chance that a step only sends a heartbeat
	lossy         bool // statuses are dropped and duplicated
	synced        bool // it has fetched its assignments since it connected
	lastContact   time.Time
	lastHeartbeat time.Time
	version       uint64 // store version of its assignments
	tasks         map[string]*localTask
	routes        map[string]string // the owner's ID by address
	disks         map[string]*disk  // by volume name
}

// localTask is a node's view of a task.
type localTask struct {
	id       string
	addr     string
	port     string // published in host mode
	job      bool   // its container exits by itself
	badImage bool   // its pull fails while faults are enabled
	state    swarm.TaskState
	desired  swarm.TaskState
	draining bool // it keeps running although it should stop
	reported swarm.TaskState
	pulledAt time.Time // when its image has arrived, while faults are enabled
	exitAt   time.Time // zero: never
	volumes  []string
	slot     string // the ID of its claim
	writesAs string // the claim of the slot whose volumes it has
}

// running reports whether the task's container is running.
func (task *localTask) running() bool { return task.state == swarm.TaskStateRunning }

// connect begins a session.
func (a *agent) connect() {
	a.connected = true
	a.synced = false
	for _, task := range a.tasks {
		task.reported = "" // a new session resends every status
	}
}

// step sends a heartbeat, fetches assignments, advances the tasks and reports their statuses.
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
		if a.tasks[id].running() {
			a.writeVolumes(a.tasks[id])
		}
	}

	if a.connected {
		a.reportStatuses(now)
		a.world.reportNAT(a.id)
	}
}

// fetchAssignments reads from the leader or a possibly stale follower, but never goes back to an older version.
func (a *agent) fetchAssignments() {
	m := a.world.leader
	if a.world.faultChance(50) {
		m = a.world.managers[a.world.rng.IntN(len(a.world.managers))]
	}

	if a.world.faultChance(70) {
		m.catchUp()
	}

	if m.store.Index() < a.version {
		return // wait for the manager to catch up
	}

	snap := m.store.Snapshot()
	if _, ok := store.Get[*cluster.Node](snap, a.id); !ok {
		return // a manager sends nothing to an unknown node
	}

	a.version = snap.Index()
	a.applyVolumes(snap)

	assigned := map[string]*cluster.Task{}
	for t := range snap.TasksByNode(a.id) {
		if !isPlaced(t) {
			continue
		}

		assigned[t.ID] = t
	}

	for id := range a.tasks { // the order does not matter
		if assigned[id] == nil {
			delete(a.tasks, id) // stop and remove its container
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
				job:      t.JobIteration != nil || t.IsSide(),
				badImage: t.Spec.ContainerSpec.Image == badImage,
				state:    swarm.TaskStateAssigned,
				reported: swarm.TaskStateAssigned,
				volumes:  homes.Names(t),
				slot:     t.SlotClaim(),
				writesAs: t.SlotClaim(),
			}
			if t.IsHook() && len(task.volumes) > 0 {
				task.writesAs = cluster.ClaimSlot(t.ServiceID, 1)
			}
			a.tasks[id] = task
		}

		for _, p := range t.HostPorts {
			task.port = fmt.Sprint(p.Protocol, p.PublishedPort)
		}

		task.desired = t.DesiredState
		task.draining = t.Draining() || snap.IsStranded(t)
		for _, n := range t.NetworksAttachments {
			task.addr = n.Addresses[0].Addr().String()
		}
	}

	a.routes = map[string]string{}
	for t := range store.List[*cluster.Task](snap) {
		if isPlaced(t) && !t.Ended() {
			for _, n := range t.NetworksAttachments {
				for _, p := range n.Addresses {
					a.routes[p.Addr().String()] = addressOwner(snap, t, n.Network.ID)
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

// advanceTask moves a task a few states toward its desired state, or makes it fail.
func (a *agent) advanceTask(task *localTask, now time.Time) {
	w := a.world
	switch {
	case cluster.Terminal(task.state):
	case task.draining:
	case cluster.StateBefore(swarm.TaskStateComplete, task.desired):
		if !w.faultChance(60) { // stopping may take several steps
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

			if task.state == swarm.TaskStateStarting && a.isStoppingSlot(task.slot) {
				break
			}

			if task.state == swarm.TaskStateAccepted && w.faultChance(slowPullPercent) {
				task.pulledAt = now.Add(slowPullTime)
			}
			if task.state == swarm.TaskStatePreparing && w.faults && now.Before(task.pulledAt) {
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

// isStoppingSlot reports whether a container of the slot is still stopping. Like a real node, the agent waits for it.
func (a *agent) isStoppingSlot(slot string) bool {
	for _, task := range a.tasks {
		if task.slot == slot && task.running() && cluster.StateBefore(swarm.TaskStateComplete, task.desired) {
			return true
		}
	}
	return false
}

// reportStatuses writes statuses as package dispatch does: only forward, and only for the node's own tasks.
func (a *agent) reportStatuses(now time.Time) {
	w := a.world
	states := map[string]swarm.TaskState{}
	for _, id := range slices.Sorted(maps.Keys(a.tasks)) {
		task := a.tasks[id]
		if task.reported == task.state {
			if !a.lossy || w.rng.IntN(4) > 0 {
				continue // otherwise, send a duplicate
			}
		}

		if a.lossy && w.rng.IntN(2) == 0 {
			continue // dropped; a later step resends it
		}

		states[id] = task.state
	}

	if len(states) == 0 {
		return
	}

	ok := w.update("", func(tx *store.Tx) error {
		for _, id := range slices.Sorted(maps.Keys(states)) {
			t, found := store.Get[*cluster.Task](tx.Snapshot, id)
			if !found || t.NodeID != a.id || !cluster.StateBefore(t.Status.State, states[id]) || t.Ended() {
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
