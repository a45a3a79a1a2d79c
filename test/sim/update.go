package sim

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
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

		c := s.Clone().(*cluster.Service)
		prev := s.Clone().(*cluster.Service).Spec
		if change != nil {
			change(&c.Spec)
			c.UpdateStatus = nil
		} else {
			if s.PreviousSpec == nil {
				return fmt.Errorf("service %s does not have a previous spec", id)
			}

			now := w.leader.store.Now()
			c.Spec = *c.PreviousSpec
			c.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: &now}
		}

		fillFromPolicy(tx.Snapshot, c)
		c.PreviousSpec = &prev
		w.startNextRun(c)
		tx.Write(store.PutBoth(c))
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
			// The task was covering for its successor. That must be running or finished, unless the order has
			// changed or there is no room for both.
			return o == nil || !o.WantsToRun() || o.Status.State == swarm.TaskStateRunning ||
				updateRules(svc).Order != swarm.UpdateOrderStartFirst || ck.lacksRoom(before, svc, o)
		}

		successor = o != nil && o.WantsToRun()
	}

	if !successor || sameTemplate(svc, t) {
		return false
	}
	if !isUpdating(svc) {
		return updateRules(svc).Order == swarm.UpdateOrderStartFirst // a failed successor gave the slot back
	}
	if old.Status.State != swarm.TaskStateRunning {
		return true
	}

	ck.checkSuccessor(before, after, svc, old)
	rules := updateRules(svc)
	if rules.Order == swarm.UpdateOrderStartFirst && len(t.Spec.ContainerSpec.Mounts) == 0 {
		ck.world.failf("task %s of %s.%s was stopped before its successor runs", t.ID, t.ServiceID, slotName(t))
	}

	return true
}

// checkSuccessor checks that an update stops a running task only if some node could take its successor.
func (ck *checker) checkSuccessor(before, after *store.Snapshot, svc *cluster.Service, old *cluster.Task) {
	claim, _ := store.Get[*cluster.Claim](after, old.SlotClaim())
	next := taskOf(after, claim.Owner)
	isGone := func(t *cluster.Task) bool { // or too new for the planner to know
		now := taskOf(after, t.ID)
		return now == nil || !now.WantsToRun() || ck.changedSinceRound(t) || !holdsSlot(after, t)
	}

	for n := range store.List[*cluster.Node](before) {
		if (!old.Global || n.ID == old.NodeID) && (ck.changedSinceRound(n) || fitsWithout(before, svc, next, n, isGone)) {
			return
		}
	}

	if !ck.changedSinceRound(old) {
		ck.world.failf("task %s of %s.%s was stopped, but no node can take its successor", old.ID, svc.ID, slotName(old))
	}
}

func holdsSlot(snap *store.Snapshot, t *cluster.Task) bool {
	claim, ok := store.Get[*cluster.Claim](snap, t.SlotClaim())
	return ok && claim.Owner == t.ID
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

	if a.Moving || b.Moving {
		return holders == 2
	}
	if holders > 2 || !exists {
		return holders == 2 // the tasks of a removed service are about to be stopped
	}

	allowed := func(c *swarm.UpdateConfig) bool { return c != nil && c.Order == swarm.UpdateOrderStartFirst }
	if allowed(svc.Spec.UpdateConfig) || allowed(svc.Spec.RollbackConfig) {
		return true
	}

	// The configuration has just changed, and the planners may not have seen it yet.
	return svc.PreviousSpec == nil || allowed(svc.PreviousSpec.UpdateConfig) || allowed(svc.PreviousSpec.RollbackConfig)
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
