package intent_test

import (
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/sleep"
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// world has the routed service shop_web, whose one task runs on node a with the volume data. Node b is empty.
type world struct {
	service       *cluster.Service
	stack         *cluster.Stack
	volume        *cluster.Volume
	nodes         map[string]*cluster.Node
	tasks         []*cluster.Task
	inMaintenance *cluster.Maintenance
}

func newWorld() *world {
	w := &world{service: &cluster.Service{}, stack: &cluster.Stack{ID: "shop"}, nodes: map[string]*cluster.Node{}}
	w.service.ID, w.service.Spec.Name, w.service.UpdatedAt = "web", "shop_web", now
	w.service.Spec.Labels = map[string]string{cluster.LabelStack: "shop", "shoal.http": "shop.test"}
	w.service.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	w.volume = &cluster.Volume{ID: "data", Name: "data", Home: "a", Users: []cluster.VolumeUser{{Service: "shop_web"}}}

	for _, id := range []string{"a", "b"} {
		w.nodes[id] = &cluster.Node{Node: swarm.Node{ID: id, Status: swarm.NodeStatus{State: swarm.NodeStateReady}}}
	}
	w.addTask("a", swarm.TaskStateRunning).CreatedAt = now.Add(-time.Hour)
	return w
}

func (w *world) TasksByService(string) iter.Seq[*cluster.Task] { return slices.Values(w.tasks) }
func (w *world) Node(id string) (*cluster.Node, bool)          { return w.nodes[id], w.nodes[id] != nil }
func (w *world) StackOf(*cluster.Service) *cluster.Stack       { return w.stack }
func (w *world) Maintenance(string) *cluster.Maintenance       { return w.inMaintenance }

func (w *world) VolumesByName(string) iter.Seq[*cluster.Volume] {
	return slices.Values([]*cluster.Volume{w.volume})
}

func (w *world) MovingVolumes() iter.Seq[*cluster.Volume] { return w.VolumesByName("") }

func (w *world) addTask(node string, state swarm.TaskState) *cluster.Task {
	t := &cluster.Task{}
	t.ServiceID, t.Slot, t.NodeID, t.CreatedAt = "web", 1, node, now
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, state
	w.tasks = append(w.tasks, t)
	return t
}

// replace ends the first task in a state, and returns its successor.
func (w *world) replace(end swarm.TaskState, node string, state swarm.TaskState) *cluster.Task {
	w.tasks[0].DesiredState, w.tasks[0].Status.State = swarm.TaskStateShutdown, end
	return w.addTask(node, state)
}

// A step changes the world. A case is a list of steps.
type step func(*world)

func update(w *world) { w.replace(swarm.TaskStateShutdown, "a", swarm.TaskStateStarting) }
func drain(w *world)  { w.replace(swarm.TaskStateRunning, "b", swarm.TaskStateReady) }
func crash(w *world)  { w.replace(swarm.TaskStateFailed, "a", swarm.TaskStateStarting).Attempt = 1 }
func goBack(w *world) { w.replace(swarm.TaskStateFailed, "a", swarm.TaskStateStarting) }
func stop(w *world)   { *w.service.Spec.Mode.Replicated.Replicas, w.tasks = 0, nil }
func loseA(w *world)  { w.nodes["a"].Status.State = swarm.NodeStateDown }
func loseB(w *world)  { w.nodes["b"].Status.State = swarm.NodeStateDown }

func forgetHistory(w *world) { w.tasks = w.tasks[1:] }
func maintain(w *world)      { w.inMaintenance = &cluster.Maintenance{IsOn: true} }
func planReboot(w *world)    { w.nodes["a"].MaintenanceUntil = now.Add(20 * time.Minute) }
func allowAnHour(w *world)   { w.service.Spec.Labels[cluster.LabelReadyTimeout] = "1h" }
func pauseUpdate(w *world) {
	w.service.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused}
}
func askToWake(w *world)  { w.service.Sleep.Cause = sleep.ForRequest }
func lackMemory(w *world) { w.service.Sleep.Shortage = "no memory" }

func findNoNode(w *world) {
	w.replace(swarm.TaskStateRunning, "", swarm.TaskStatePending).Status.Err = "no suitable node"
}

func startCanary(w *world) {
	t := w.addTask("b", swarm.TaskStateStarting)
	t.Slot, t.Canary = 2, true
}

func runHook(w *world) {
	w.service.HookWait, w.service.PreviousSpec = &cluster.HookWait{Started: 1, Task: "hook"}, &w.service.Spec
}

func inPhase(p sleep.Phase) step {
	return func(w *world) {
		w.service.Sleep = &sleep.State{Phase: p, Since: now}
		if p == sleep.Asleep {
			w.replace(swarm.TaskStateShutdown, "a", swarm.TaskStateReady).DesiredState = swarm.TaskStateReady
		}
	}
}

func move(s cluster.MoveStep) step {
	return func(w *world) { w.volume.Moving = &cluster.VolumeMove{ID: "move", To: "b", Step: s, Since: now} }
}

func restore(p cluster.SwapPhase) step {
	return func(w *world) {
		swaps := []cluster.VolumeSwap{{ID: "data", Name: "data", Move: "move"}}
		w.stack.Rollout = &cluster.Rollout{Restore: &cluster.DataRestore{Phase: p, Volumes: swaps}}
	}
}

func checkWrites(w *world) {
	w.stack.Rollout = &cluster.Rollout{WriteCheck: &cluster.WriteCheck{Stopping: []string{"web"}, StoppingAt: now}}
}

func TestOf(t *testing.T) {
	const (
		late        = "it takes longer than planned"
		takes, out  = intent.StandbyTakesOver, intent.StandbyStaysOut
		seesService = intent.StandbySeesService
	)
	asleep, swapping, last := inPhase(sleep.Asleep), restore(cluster.PhaseSwapping), move(cluster.StepLast)

	for _, tt := range []struct {
		name    string
		steps   []step
		minutes time.Duration
		reason  intent.Reason
		trouble string
		standby intent.Standby
	}{
		{"nothing happens", nil, 0, intent.Serving, "", takes},
		{"a stop", []step{stop}, 0, intent.Stopped, "", takes},
		{"a slow start", []step{update}, 9, intent.Replacing, "", out},
		{"a start that hangs", []step{update}, 10, intent.Replacing, late, takes},
		{"a start with more time", []step{update, allowAnHour}, 59, intent.Replacing, "", out},
		{"an update without history", []step{update, forgetHistory}, 0, intent.Replacing, "", out},
		{"an update that has failed", []step{update, pauseUpdate}, 0, intent.Serving, "", takes},
		{"an update on a lost node", []step{update, loseA}, 0, intent.Serving, "", takes},
		{"a rollback after a crash", []step{goBack}, 0, intent.Replacing, "", out},
		{"a crash", []step{crash}, 0, intent.Serving, "", takes},
		{"a crash without history", []step{crash, forgetHistory}, 0, intent.Serving, "", takes},
		{"a crash beside a canary", []step{crash, startCanary}, 0, intent.Serving, "", takes},
		{"a crash beside a hook", []step{crash, runHook}, 0, intent.Serving, "", takes},
		{"a canary", []step{startCanary}, 0, intent.Serving, "", takes},
		{"a hook beside the old task", []step{runHook}, 0, intent.Serving, "", takes},
		{"a hook that needs the volume", []step{update, runHook}, 59, intent.WaitingForHooks, "", out},
		{"a hook that hangs", []step{update, runHook}, 60, intent.WaitingForHooks, late, takes},

		{"a drain", []step{drain}, 0, intent.Replacing, "", out},
		{"a lost node", []step{drain, loseA}, 0, intent.Serving, "", takes},
		{"no room", []step{findNoNode}, 0, intent.Serving, "", takes},
		{"a reboot", []step{planReboot, loseA, findNoNode}, 19, intent.Rebooting, "", out},
		{"a node that does not return", []step{planReboot, loseA, findNoNode}, 20, intent.Serving, "", takes},

		{"a move that copies", []step{move(cluster.StepCopying)}, 0, intent.Serving, "", takes},
		{"a move's last pass", []step{last}, 14, intent.MovingData, "", out},
		{"a move that hangs", []step{last}, 15, intent.MovingData, late, takes},
		{"a failover", []step{last, loseA}, 0, intent.MovingData, "node a is down", takes},

		{"a restore that fetches", []step{restore(cluster.PhaseFetching)}, 0, intent.Serving, "", takes},
		{"a restore after a long fetch", []step{swapping, move(cluster.StepCopying)}, 600, intent.Restoring, "", out},
		{"a restore that hangs", []step{swapping, last}, 15, intent.Restoring, late, takes},
		{"a restore to a lost node", []step{swapping, last, loseB}, 0, intent.Restoring, "node b is down", takes},
		{"a restore that starts", []step{restore(cluster.PhaseStarting), update}, 0, intent.Replacing, "", out},
		{"a write check", []step{checkWrites}, 0, intent.CheckingWrites, "", out},
		{"a write check on a lost node", []step{checkWrites, loseA}, 0, intent.CheckingWrites, "node a is down", takes},

		{"settling", []step{inPhase(sleep.Settling)}, 0, intent.FallingAsleep, "", seesService},
		{"a long sleep", []step{asleep}, 6000, intent.Asleep, "", seesService},
		{"a sleep on a lost node", []step{asleep, loseA}, 0, intent.Asleep, "node a is down", takes},
		{"a refused wake", []step{asleep, lackMemory}, 0, intent.Asleep, "no memory", takes},
		{"a request", []step{asleep, askToWake}, 0, intent.Waking, "", seesService},
		{"awake for a backup", []step{inPhase(sleep.BackingUp)}, 0, intent.Serving, "", takes},
		{"a stop in a sleeping stack", []step{asleep, stop}, 0, intent.Stopped, "", takes},

		{"a maintenance", []step{maintain}, 0, intent.InMaintenance, "", out},
		{"a stop in a maintenance", []step{maintain, stop}, 0, intent.Stopped, "", out},
		{"a sleep in a maintenance", []step{maintain, asleep}, 0, intent.Asleep, "", seesService},
	} {
		w := newWorld()
		for _, change := range tt.steps {
			change(w)
		}

		got := intent.Of(w, w.service, now.Add(tt.minutes*time.Minute))
		standby := got.Effects().Standby
		if got.Reason != tt.reason || got.Trouble != tt.trouble || standby != tt.standby {
			t.Errorf("%s: got %s with the trouble %q, and the standby %s; want %s, %q and %s",
				tt.name, got.Reason, got.Trouble, standby, tt.reason, tt.trouble, tt.standby)
		}
		if got.Trouble != "" && got.Effects().Alerts != intent.AlertsFire {
			t.Errorf("%s: got alerts that are %s despite the trouble, want them to fire", tt.name, got.Effects().Alerts)
		}
	}
}
