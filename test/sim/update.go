package sim

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/volume/homes"
)

// badImage cannot be pulled while faults are enabled.
const badImage = "hello:nope"

// randomUpdateConfig returns a random update configuration, or nil for the defaults.
func (w *world) randomUpdateConfig() *swarm.UpdateConfig {
	if w.rng.IntN(4) == 0 {
		return nil
	}

	return &swarm.UpdateConfig{
		Parallelism:     uint64(w.rng.IntN(4)),
		Delay:           time.Duration(w.rng.IntN(3)) * time.Second,
		Monitor:         time.Duration(w.rng.IntN(3)) * 3 * time.Second,
		MaxFailureRatio: float32(w.rng.IntN(3)) / 4,
		Order: []swarm.UpdateOrder{
			"", swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst, swarm.UpdateOrderStartFirst,
		}[w.rng.IntN(4)],
		FailureAction: []swarm.FailureAction{
			"", swarm.UpdateFailureActionPause, swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback,
		}[w.rng.IntN(4)],
	}
}

// updateService makes a random update to a service, or rolls it back, as package control does.
func (w *world) updateService(id string) {
	var flags string
	var change func(*swarm.ServiceSpec)
	switch w.rng.IntN(9) {
	case 8:
		p := hostPort(uint32(w.rng.IntN(3)))
		flags = fmt.Sprintf("--publish-add %+v", p)
		change = func(s *swarm.ServiceSpec) {
			if s.EndpointSpec != nil && s.EndpointSpec.Ports[0].PublishMode == swarm.PortConfigPublishModeHost {
				s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{p}}
			}
		}
	case 0:
		flags = "--rollback"
		change = nil
	case 1:
		flags = "--force"
		change = func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }
	case 2:
		c := w.randomUpdateConfig()
		flags = fmt.Sprintf("--update-… %+v", c)
		change = func(s *swarm.ServiceSpec) {
			if s.Mode.ReplicatedJob == nil && s.Mode.GlobalJob == nil {
				s.UpdateConfig = c
			}
		}
	case 7:
		egress := []string{"none", "public", "10.0.0.0/8"}[w.rng.IntN(3)]
		flags = "--label-add " + cluster.LabelEgress + "=" + egress
		change = func(s *swarm.ServiceSpec) {
			if s.Labels == nil {
				s.Labels = map[string]string{}
			}
			s.Labels[cluster.LabelEgress] = egress
		}
	case 3:
		flags = "--image " + badImage
		change = func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = badImage }
	default:
		image := fmt.Sprintf("hello:%d", 1+w.rng.IntN(3))
		flags = "--image " + image
		change = func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = image }
	}

	w.update(fmt.Sprintf("service update %s %s", flags, id), func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, id)
		if !ok {
			return fmt.Errorf("no such service")
		}

		c, back := s.Clone().(*cluster.Service), transition.Forward
		switch {
		case change != nil:
			change(&c.Spec)
		case s.PreviousSpec == nil:
			return fmt.Errorf("service %s does not have a previous spec", id)
		default:
			c.Spec, back = *c.PreviousSpec, transition.ServiceRollback
		}

		fillFromPolicy(tx.Snapshot, c)
		w.startNextRun(c, s)
		w.writePlainUpdate(tx, c, s, back)
		return nil
	})
}

// updateRules returns the update or rollback configuration in effect. It is deliberately independent of package
// service.
func updateRules(s *cluster.Service) swarm.UpdateConfig {
	c := s.Spec.UpdateConfig
	rollback := inUpdateState(s,
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
	if rollback {
		c = s.Spec.RollbackConfig
	}
	if c == nil {
		return swarm.UpdateConfig{Parallelism: 1}
	}
	return *c
}

// sameTemplate reports whether the task is up to date. It compares only the fields that simulated users change.
func sameTemplate(s *cluster.Service, t *cluster.Task) bool {
	constraintsOf := func(p *swarm.Placement) []string { return cmp.Or(p, &swarm.Placement{}).Constraints }
	return samePorts(s, t) &&
		reflect.DeepEqual(t.Spec.Resources, s.Spec.TaskTemplate.Resources) &&
		slices.Equal(constraintsOf(t.Spec.Placement), constraintsOf(s.Spec.TaskTemplate.Placement)) &&
		t.Labels[cluster.LabelEgress] == s.Spec.Labels[cluster.LabelEgress] &&
		t.Spec.ContainerSpec.Image == s.Spec.TaskTemplate.ContainerSpec.Image &&
		t.Spec.ForceUpdate == s.Spec.TaskTemplate.ForceUpdate
}

// isUpdating reports whether an update or rollback of the service is in progress.
func isUpdating(s *cluster.Service) bool {
	return inUpdateState(s, swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted)
}

func inUpdateState(s *cluster.Service, states ...swarm.UpdateState) bool {
	return s.UpdateStatus != nil && slices.Contains(states, s.UpdateStatus.State)
}

// stoppedByUpdate reports whether an update justifies stopping a live task.
func (ck *checker) stoppedByUpdate(before, after *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	old := taskOf(before, t.ID)
	successor := false // another task holds the slot
	if c, ok := store.Get[*cluster.Claim](after, t.SlotClaim()); ok && c.Owner != t.ID {
		o := taskOf(after, c.Owner)
		if oldClaim, ok := store.Get[*cluster.Claim](before, c.ID); ok && oldClaim.Owner != t.ID {
			ck.checkHandover(before, old, taskOf(before, oldClaim.Owner))
			return true
		}
		if o != nil && taskOf(before, o.ID) != nil {
			return mayReturnSlot(svc, old, o)
		}
		if o != nil && o.Predecessor != "" && !isPlaced(old) {
			return ck.lacksRoom(before, svc, old) // start-first has fallen back to stop-first
		}

		successor = o != nil && o.WantsToRun()
	}

	if !successor || sameTemplate(svc, t) || !isUpdating(svc) {
		return false
	}
	if old.Status.State == swarm.TaskStateRunning && !ck.changedSinceRound(old) {
		ck.world.failf("task %s of %s.%s was stopped before its successor has a node and an image",
			t.ID, t.ServiceID, slotName(t))
	}

	return true
}

// checkHandover checks the stop of a task that was covering for its successor. The successor's node must have its
// image and its container. With start-first, the successor must also have started.
func (ck *checker) checkHandover(snap *store.Snapshot, old, next *cluster.Task) {
	if next == nil || ck.changedSinceRound(next) {
		return
	}
	if next.Status.State == swarm.TaskStateNew && strings.HasPrefix(next.Status.Err, "could not find an available IP") {
		return // in a full subnet, the successor can get no node before it has the old task's address
	}

	mayTakeOver := next.Status.State == swarm.TaskStateReady && snap.MayBeRunning(next)
	if next.Predecessor == "" {
		hasFinished := !next.WantsToRun() && next.Ended() && next.Status.State != swarm.TaskStateRejected
		mayTakeOver = next.Status.State == swarm.TaskStateRunning || hasFinished
	}
	if !mayTakeOver {
		ck.world.failf("task %s of %s.%s was stopped while its successor %s is %s",
			old.ID, old.ServiceID, slotName(old), next.ID, next.Status.State)
	}
}

// mayReturnSlot reports whether a new task may be given up in favor of the one that was covering for it.
func mayReturnSlot(svc *cluster.Service, t, standIn *cluster.Task) bool {
	switch {
	case !standIn.WantsToRun():
		return false
	case !sameTemplate(svc, t):
		return true
	case t.Predecessor != "":
		return !isUpdating(svc) || svc.KeepsPrevious()
	}
	return updateRules(svc).Order != swarm.UpdateOrderStartFirst
}

// checkOrder checks that a new task waits for its predecessor's stop only if the service's order or its data ask for
// that. A later fallback for lack of room is checked in stoppedByUpdate.
func (ck *checker) checkOrder(before *store.Snapshot, svc *cluster.Service, t *cluster.Task) {
	claim, ok := store.Get[*cluster.Claim](before, t.SlotClaim())
	if !ok || claim.Owner != t.Predecessor || ck.changedSinceRound(svc) || ck.world.opts.Late {
		return
	}
	if updateRules(svc).Order == swarm.UpdateOrderStartFirst && len(t.Spec.ContainerSpec.Mounts) == 0 {
		ck.world.failf("task %s of %s.%s waits for a stop although the order is start-first", t.ID, svc.ID, slotName(t))
	}
}

// waitsInRoomOf reports whether t cannot start before old has stopped, so that the two need their room only once.
func waitsInRoomOf(t, old *cluster.Task) bool {
	if t.ID == old.ID || t.SlotClaim() != old.SlotClaim() || !old.OccupiesNode() {
		return false
	}

	// The managers give up waiting for a stop after a while, but the node does not.
	nodeWaits := t.NodeID == old.NodeID && !old.WantsToRun() && old.Predecessor == "" && old.CreatedAt.Before(t.CreatedAt)
	return t.Predecessor == old.ID || nodeWaits
}

// needsNoRoom reports whether a placed task has the room of another on its node, or was given up before it could start.
func needsNoRoom(snap *store.Snapshot, t *cluster.Task) bool {
	if t.Predecessor != "" && !t.WantsToRun() {
		return true
	}

	for old := range snap.TasksInSlot(t.ServiceID, t.Slot) {
		if old.NodeID == t.NodeID && waitsInRoomOf(t, old) {
			return true
		}
	}
	return false
}

// waitsForRoom reports whether the service says that its update waits for room, and is right.
func waitsForRoom(snap *store.Snapshot, s *cluster.Service) bool {
	for old := range snap.TasksByService(s.ID) {
		if !old.WantsToRun() || sameTemplate(s, old) {
			continue
		}

		isOld := func(t *cluster.Task) bool { return t == old }
		for n := range store.List[*cluster.Node](snap) {
			isBound := old.Global || homes.Follows(snap, old)
			if (!isBound || n.ID == old.NodeID) && fitsWithout(snap, s, homes.NextTask(s, old.Slot), n, isOld) {
				return false
			}
		}
	}

	return cluster.RoomWait(s.UpdateStatus) != ""
}

// lacksRoom reports whether the task fitted on no node that the latest planning round saw.
func (ck *checker) lacksRoom(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	for n := range store.List[*cluster.Node](snap) {
		if (!t.Global || n.ID == t.NodeID) && !ck.changedSinceRound(n) && fitsOnNode(snap, svc, t, n) {
			return false
		}
	}

	return !isPlaced(t)
}

// checkParallelism checks that an update stays within its parallelism. A slot is busy until the first attempt of its
// new task is running and the update delay has passed.
func (ck *checker) checkParallelism(before, after *store.Snapshot, svc *cluster.Service, t *cluster.Task) {
	rules := updateRules(svc)
	if rules.Parallelism == 0 || svc.KeepsPrevious() || !isUpdating(svc) || !sameTemplate(svc, t) {
		return
	}
	if ck.changedSinceRound(svc) || ck.world.opts.Late {
		return
	}

	oldClaim, ok := store.Get[*cluster.Claim](before, t.SlotClaim())
	if !ok {
		return
	}

	replaced := taskOf(before, oldClaim.Owner)
	serving := replaced != nil && replaced.WantsToRun() && replaced.Status.State == swarm.TaskStateRunning
	if !serving || sameTemplate(svc, replaced) || ck.changedSinceRound(replaced) {
		return // the update takes no capacity away
	}

	n, ok := store.Get[*cluster.Node](before, replaced.NodeID)
	if !ok || ck.changedSinceRound(n) || nodeEvictsTasks(n) || !satisfiesTask(n, replaced) {
		return
	}

	busy := map[string]bool{}
	for o := range after.TasksByService(svc.ID) {
		createdByUpdate := sameTemplate(svc, o) && o.Attempt == 0 && !o.CreatedAt.Before(*svc.UpdateStatus.StartedAt)
		if !createdByUpdate || !o.WantsToRun() || o.IsCanary() || o.Global && isNodePaused(before, o.NodeID) {
			continue // an update does not wait for a paused node
		}

		switch {
		case o.Ended():
		case o.Status.State != swarm.TaskStateRunning:
			busy[o.SlotClaim()] = true
		case o.CreatedAt.Before(t.CreatedAt) && t.CreatedAt.Before(o.RunningAt.Add(rules.Delay)):
			busy[o.SlotClaim()] = true
		}
	}

	if uint64(len(busy)) > rules.Parallelism {
		ck.world.failf("service %s has %d busy slots, at most %d: %v since %v by %s",
			svc.ID, len(busy), rules.Parallelism, busy, svc.UpdateStatus.StartedAt.Sub(ck.world.start), t.ID)
	}

	ck.world.stats.Updated++
}

// unsettledUpdate describes what remains of the service's update, or returns "".
func unsettledUpdate(snap *store.Snapshot, s *cluster.Service) string {
	if s.JobStatus != nil {
		return ""
	}

	stuck := false
	old := ""
	for t := range snap.TasksByService(s.ID) {
		if !t.WantsToRun() || t.Global && isNodePaused(snap, t.NodeID) {
			continue
		}

		if !sameTemplate(s, t) {
			old = t.ID
		}

		stuck = stuck || t.Status.State != swarm.TaskStateRunning // an unschedulable task blocks the update
	}

	switch st := s.UpdateStatus; {
	case st != nil && (st.State == swarm.UpdateStatePaused || st.State == swarm.UpdateStateRollbackPaused), stuck:
	case waitsForRoom(snap, s):
	case isUpdating(s):
		return fmt.Sprintf("service %s is %s", s.ID, st.State)
	case old != "" && updateRules(s).Order != swarm.UpdateOrderStartFirst:
		return fmt.Sprintf("task %s of service %s has an older template", old, s.ID)
	}

	return ""
}

// mayShareSlot reports whether two live tasks may be in one slot, as in a start-first update or a move. One must hold
// the claim, and there must be no third.
func mayShareSlot(snap *store.Snapshot, a, b *cluster.Task) bool {
	c, ok := store.Get[*cluster.Claim](snap, a.SlotClaim())
	svc, exists := store.Get[*cluster.Service](snap, a.ServiceID)
	if !ok || c.Owner != a.ID && c.Owner != b.ID {
		return false
	}

	holders := 0
	for t := range snap.TasksByService(a.ServiceID) {
		if t.SlotClaim() == a.SlotClaim() && t.WantsToRun() {
			holders++
		}
	}

	waitsFor := func(t, old *cluster.Task) bool {
		return t.Predecessor == old.ID && t.DesiredState == swarm.TaskStateReady
	}
	if a.Moving || b.Moving || waitsFor(a, b) || waitsFor(b, a) {
		return holders == 2
	}
	if holders > 2 || !exists {
		return holders == 2 // the tasks of a removed service are about to be stopped
	}

	// The configuration may just have changed, and the planners may not have seen it yet.
	return mayStartFirst(&svc.Spec) || svc.PreviousSpec == nil || mayStartFirst(svc.PreviousSpec)
}

// mayStartFirst reports whether a spec asks for start-first, or has a route and leaves the order to Shoal.
func mayStartFirst(spec *swarm.ServiceSpec) bool {
	for _, c := range []*swarm.UpdateConfig{spec.UpdateConfig, spec.RollbackConfig} {
		isDefault := c == nil || c.Order == ""
		if (isDefault && spec.Labels["shoal.http"] != "") || (!isDefault && c.Order == swarm.UpdateOrderStartFirst) {
			return true
		}
	}
	return false
}

// checkServiceEvent checks a service's schedule and scaling, and traces changes of its update state.
func (ck *checker) checkServiceEvent(before *store.Snapshot, e store.Event) {
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	ck.checkPromotion(old, s)
	if s != nil && !ck.world.opts.ClockJump { // these rules compare dates
		ck.checkSchedule(before, old, s)
		ck.checkScaling(old, s)
	}

	if s == nil || s.UpdateStatus == nil || old != nil && inUpdateState(old, s.UpdateStatus.State) {
		return
	}

	ck.world.tracef("  ~ service %s: %s", s.ID, s.UpdateStatus.State)
	switch s.UpdateStatus.State {
	case swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused:
		ck.world.stats.Paused++
	case swarm.UpdateStateRollbackStarted:
		ck.world.stats.Rollbacks++
	}
}
