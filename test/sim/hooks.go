package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
)

// hookedService is a service of the stack in a run with [Options.Hooks].
type hookedService struct {
	name      string
	steps     int
	dependsOn string
	mode      swarm.ServiceMode
}

// hookedServices lists dependencies first, the order in which a client updates them.
var hookedServices = []hookedService{
	{"db", 0, "", replicatedMode(1)},
	{"web", 2, "db:service_healthy", replicatedMode(3)},
	{"worker", 0, "web", replicatedMode(2)},
	{"scaled", 1, "", replicatedMode(1)},
	{"global", 1, "", swarm.ServiceMode{Global: &swarm.GlobalService{}}},
	{"job", 1, "", swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{
		MaxConcurrent:    new(uint64(1)),
		TotalCompletions: new(uint64(1)),
	}}},
}

func replicatedMode(n uint64) swarm.ServiceMode {
	return swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &n}}
}

// stepLabels returns the container labels for a number of steps.
func stepLabels(n int) map[string]string {
	if n == 0 {
		return nil
	}

	steps := slices.Repeat([]cluster.Hook{{Command: []string{"migrate"}}}, n)
	return map[string]string{cluster.LabelPreStart: cluster.FormatHooks(steps)}
}

// runHookCommand runs one random command on the stack. Without faults, it deploys a release that must go through.
func (w *world) runHookCommand() {
	agents := w.sortedAgents()
	if !w.faults {
		for _, a := range agents {
			w.setAvailability(a.id, swarm.NodeAvailabilityActive)
		}
		w.deployRelease(w.release + 1)
		return
	}

	name := hookedServices[w.rng.IntN(len(hookedServices))].name
	switch roll := w.rng.IntN(24); {
	case roll == 0, w.release == 0:
		w.deployRelease(w.release + 1)
	case roll == 1:
		w.deployRelease(w.release)
	case roll == 2:
		w.changeHooked("service rollback "+name, name, nil)
	case roll == 3:
		n := uint64(w.rng.IntN(3))
		w.changeHooked(fmt.Sprint("service scale scaled=", n), "scaled", func(s *swarm.ServiceSpec) {
			s.Mode = replicatedMode(n)
		})
	case roll == 4:
		w.runOneOff(name)
	case roll == 5:
		w.setAvailability(agents[w.rng.IntN(len(agents))].id, swarm.NodeAvailabilityDrain)
	default:
		a := agents[w.rng.IntN(len(agents))]
		w.setAvailability(a.id, swarm.NodeAvailabilityActive)
		w.reviveNode(a)
	}
}

// deployRelease gives every service the release's image.
func (w *world) deployRelease(release int) {
	w.release = release
	config := w.randomUpdateConfig()
	w.update(fmt.Sprint("deploy release ", release), func(tx *store.Tx) error {
		for _, h := range hookedServices {
			spec := swarm.ServiceSpec{Mode: h.mode, UpdateConfig: config}
			spec.Name, spec.Labels = h.name, map[string]string{"shoal.depends-on": h.dependsOn}
			spec.TaskTemplate = swarm.TaskSpec{
				ContainerSpec: &swarm.ContainerSpec{Image: fmt.Sprint("app:", release), Labels: stepLabels(h.steps)},
				Placement:     &swarm.Placement{},
				Networks:      []swarm.NetworkAttachmentConfig{{Target: overlayID}},
			}
			if h.name == "web" {
				port := swarm.PortConfig{Protocol: "tcp", TargetPort: 80, PublishMode: "ingress"}
				spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{port}}
			}

			w.writeSpec(tx, spec, false)
		}
		return nil
	})
}

// changeHooked updates one service or, if change is nil, rolls it back.
func (w *world) changeHooked(command, name string, change func(*swarm.ServiceSpec)) {
	w.update(command, func(tx *store.Tx) error {
		old, ok := tx.ServiceByName(name)
		if !ok || change == nil && old.PreviousSpec == nil {
			return fmt.Errorf("service %s has nothing to change", name)
		}

		s := old.Clone().(*cluster.Service)
		if change == nil {
			w.writeSpec(tx, *s.PreviousSpec, true)
			return nil
		}

		change(&s.Spec)
		w.writeSpec(tx, s.Spec, false)
		return nil
	})
}

// writeSpec creates or updates a service as package control does.
func (w *world) writeSpec(tx *store.Tx, spec swarm.ServiceSpec, rollback bool) {
	now := w.leader.store.Now()
	s := &cluster.Service{DefaultData: cluster.DataFollow}
	s.ID = w.newID()
	if spec.Mode.ReplicatedJob != nil {
		s.JobStatus, spec.UpdateConfig = &swarm.JobStatus{LastExecution: now}, nil
	}

	request := transition.Request{ChangesSpec: true, Now: now}
	if rollback {
		request.Back = transition.ServiceRollback
	}

	if old, exists := tx.ServiceByName(spec.Name); exists {
		s = old.Clone().(*cluster.Service)
		s.Spec = spec
		w.startNextRun(s, old)
		transition.Update(tx.Snapshot, s, old, request)
	} else {
		s.Spec = spec
		transition.Create(tx.Snapshot, s, request)
	}
	tx.Write(store.PutBoth(s.Clone()))
}

// writePlainUpdate stores s, a changed copy of old, as an update without hooks and canaries.
func (w *world) writePlainUpdate(tx *store.Tx, s, old *cluster.Service, back transition.Cause) {
	transition.Update(tx.Snapshot, s, old, transition.Request{Back: back, ChangesSpec: true, Now: w.leader.store.Now()})
	tx.Write(store.PutBoth(s.Clone()))
}

// runOneOff starts a side task from the template in force.
func (w *world) runOneOff(name string) {
	w.update("service run "+name, func(tx *store.Tx) error {
		s, ok := tx.ServiceByName(name)
		if ok {
			s, ok = s.InForce()
		}
		if !ok || len(s.UnmetDependencies()) > 0 {
			return fmt.Errorf("service %s has not started", name)
		}

		side := cluster.Side{Kind: cluster.SideRun}
		tx.Write(store.Create(cluster.NewSideTask(s, side, w.newID(), w.leader.store.Now())))
		return nil
	})
}

// stepKey identifies a step of a service's template. Every template has an image of its own.
func stepKey(name string, t *cluster.Task, step int) string {
	return fmt.Sprint(name, " ", t.Spec.ContainerSpec.Image, " ", step)
}

// checkSideEvent checks a side task: it takes no traffic, and a step runs in its turn, alone, and once for an update.
func (ck *checker) checkSideEvent(before, after *store.Snapshot, old, t *cluster.Task) {
	w := ck.world
	w.tracef("  ~ task %s, %s: %s, desired %s, on %q", t.ID, t.Name(), t.Status.State, t.DesiredState, t.NodeID)
	if t.Address(ingressID).IsValid() || len(t.HostPorts) > 0 {
		w.failf("side task %s can be a backend", t.ID)
	}
	if !t.IsHook() {
		return
	}

	if t.Status.State == swarm.TaskStateComplete {
		ck.succeeded[stepKey(t.ServiceName, t, t.Side.Hook)] = true
	}

	if old == nil {
		w.stats.Steps++
		attempt := fmt.Sprint(t.ServiceID, t.SpecVersion, t.Side)
		svc, exists := store.Get[*cluster.Service](before, t.ServiceID)
		if ck.attempted[attempt] || exists && svc.HookWait != nil && svc.HookWait.Failed {
			w.failf("task %s repeats step %s unasked", t.ID, t.Name())
		}
		if n := t.Side.Hook; n > 1 && !ck.succeeded[stepKey(t.ServiceName, t, n-1)] {
			w.failf("task %s runs step %d before step %d has succeeded", t.ID, n, n-1)
		}
		ck.attempted[attempt] = true
	}

	if old != nil && old.DesiredState != t.DesiredState && t.DesiredState == swarm.TaskStateComplete {
		ck.checkStepIsAlone(after, t)
	}
}

func (ck *checker) checkStepIsAlone(snap *store.Snapshot, t *cluster.Task) {
	for other := range snap.SideTasks(t.ServiceID) {
		n, ok := store.Get[*cluster.Node](snap, other.NodeID)
		mayRun := ok && nodeReady(n) && !ck.changedSinceRound(n) && isPlaced(other) && !other.Ended()
		if other.ID != t.ID && other.IsHook() && mayRun && !ck.world.opts.Late {
			ck.world.failf("steps %s and %s of service %s run at once", other.ID, t.ID, t.ServiceName)
		}
	}
}

// checkStepsHaveRun checks that the steps of a new replica's template have succeeded, and for a worker those of web.
func (ck *checker) checkStepsHaveRun(t *cluster.Task) {
	name, steps := t.ServiceName, strings.Count(t.Spec.ContainerSpec.Labels[cluster.LabelPreStart], "migrate")
	if name == "worker" {
		name, steps = "web", 2
	}

	if steps > 0 && !ck.succeeded[stepKey(name, t, steps)] {
		ck.world.failf("task %s of %s has %s before the steps of %s have succeeded",
			t.ID, t.ServiceName, t.Spec.ContainerSpec.Image, name)
	}
}

// stoppedByStep reports whether the task has a volume that a step of its service has used or will use.
func stoppedByStep(snap *store.Snapshot, t *cluster.Task) bool {
	steps := slices.Collect(snap.SideTasks(t.ServiceID))
	return len(t.Spec.ContainerSpec.Mounts) > 0 && slices.ContainsFunc(steps, (*cluster.Task).IsHook)
}

// unsettledHold describes a hold that still has to end or to pause, or returns "".
func unsettledHold(s *cluster.Service) string {
	idle := s.Spec.Mode.Replicated != nil && s.Replicas() == 0
	if idle && s.UpdateStatus == nil || inUpdateState(s, swarm.UpdateStatePaused) {
		return ""
	}
	return fmt.Sprintf("service %s is held: %+v, %+v", s.Spec.Name, s.HookWait, s.UpdateStatus)
}

// checkReleased checks that a release without faults has reached every service.
func (w *world) checkReleased() {
	for s := range store.List[*cluster.Service](w.snapshot()) {
		if s.HookWait != nil && !w.opts.Canaries {
			w.failf("service %s is still held: %+v", s.Spec.Name, s.UpdateStatus)
		}
	}
}
