package sim

import (
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/verdict"
)

const (
	// promoteAfter is the time of the canaries that no user has to promote.
	promoteAfter = 8 * time.Second
	// worseSuffix ends the images whose canaries the verdict fails, in half of that time.
	worseSuffix = "-worse"
	// stopSpeed is how much faster than the clock stopped time counts, so that its limit falls within a run.
	stopSpeed = 30
)

// canaryServices names the services of a run with [Options.Canaries]. "tight" allows one task on each node.
var canaryServices = []string{"timed", "manual", "stepped", "tight"}

// runCanaryCommand runs one random command on a service with canaries.
func (w *world) runCanaryCommand() {
	agents := w.sortedAgents()
	name := canaryServices[w.rng.IntN(len(canaryServices))]
	svc, exists := w.snapshot().ServiceByName(name)

	switch roll := w.rng.IntN(24); {
	case !exists, roll < 3:
		w.deployWithCanaries(name)
	case roll == 3:
		w.changeHooked("service rollback "+name, name, nil)
	case roll < 6:
		n := uint64(w.rng.IntN(6))
		w.changeHooked(fmt.Sprintf("service scale %s=%d", name, n), name, func(s *swarm.ServiceSpec) {
			s.Mode = replicatedMode(n)
		})
	case roll < 8:
		w.promoteCanaries(name)
	case roll == 8:
		w.rebalanceService(svc.ID)
	case roll == 9:
		w.setAvailability(agents[w.rng.IntN(len(agents))].id, swarm.NodeAvailabilityDrain)
	default:
		a := agents[w.rng.IntN(len(agents))]
		w.setAvailability(a.id, swarm.NodeAvailabilityActive)
		if w.faults {
			w.reviveNode(a)
		}
	}
}

// deployWithCanaries creates a service, or gives it an image that it has never had.
func (w *world) deployWithCanaries(name string) {
	w.release++
	image := fmt.Sprint("app:", w.release)
	if w.rng.IntN(4) == 0 {
		image += worseSuffix
	}

	spec := swarm.ServiceSpec{Mode: replicatedMode(uint64(1 + w.rng.IntN(4))), UpdateConfig: w.randomUpdateConfig()}
	spec.Name = name
	spec.Labels = map[string]string{
		cluster.LabelCanary:        fmt.Sprint(1 + w.rng.IntN(2)),
		cluster.LabelCanaryPromote: promoteAfter.String(),
	}
	spec.TaskTemplate = swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{Image: image},
		Placement:     &swarm.Placement{},
		Networks:      []swarm.NetworkAttachmentConfig{{Target: overlayID}},
	}

	switch name {
	case "manual":
		spec.Labels[cluster.LabelCanaryPromote] = cluster.PromoteManually
	case "stepped":
		spec.TaskTemplate.ContainerSpec.Labels = stepLabels(1)
	case "tight":
		spec.TaskTemplate.Placement.MaxReplicas = 1
	}

	w.update(fmt.Sprintf("deploy %s to %s", image, name), func(tx *store.Tx) error {
		old, exists := tx.ServiceByName(name)
		if !exists || old.Canary == nil && !hasEverRun(tx.Snapshot, old) || old.HookWait != nil &&
			old.PreviousSpec == nil {
			w.checker.approved[image] = true
		}

		if exists { // mayShareSlot looks for the order that was just replaced in the PreviousSpec, which stays
			spec.UpdateConfig = old.Spec.UpdateConfig
		}

		w.writeSpec(tx, spec, false)
		return nil
	})
}

func hasEverRun(snap *store.Snapshot, s *cluster.Service) bool {
	for t := range snap.TasksByService(s.ID) {
		if t.DesiredState != swarm.TaskStateRemove && !t.RunningAt.IsZero() {
			return true
		}
	}
	return false
}

func (w *world) promoteCanaries(name string) {
	w.update("service promote "+name, func(tx *store.Tx) error {
		s, ok := tx.ServiceByName(name)
		if !ok || !s.AwaitsPromotion() {
			return fmt.Errorf("service %s has no canaries to promote", name)
		}

		w.checker.approved[cluster.ImageOf(&s.Spec)] = true
		s = cluster.ShallowCopy(s)
		transition.Promote(s, "promoted by hand", w.leader.store.Now())
		tx.Write(store.PutState(s))
		return nil
	})
}

// CanaryStanding implements [service.CanaryObserver]. The time starts again whenever a canary does.
func (m *manager) CanaryStanding(svc *cluster.Service) verdict.Standing {
	since, running := latest(svc.Canary.StartedAt, m.leaderSince), 0
	for t := range m.store.Snapshot().TasksByService(svc.ID) {
		if t.IsCanary() && t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && sameTemplate(svc, t) {
			since = latest(since, t.RunningAt)
			running++
		}
	}

	elapsed := m.store.Now().Sub(since)
	switch {
	case running < svc.Canary.Tasks:
		return verdict.Standing{Stopped: stopSpeed * elapsed, Why: "a canary does not run"}
	case elapsed >= promoteAfter/2 && strings.HasSuffix(cluster.ImageOf(&svc.Spec), worseSuffix):
		return verdict.Standing{Watched: elapsed, Failure: "canaries failed"}
	}
	return verdict.Standing{Watched: elapsed}
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// checkPromotion checks that the planner promotes only good canaries, when their time is up, and approves their image.
func (ck *checker) checkPromotion(old, s *cluster.Service) {
	w := ck.world
	if old == nil || s == nil || !old.AwaitsPromotion() {
		return
	}
	if s.Canary == nil && s.PreviousSpec == nil {
		w.stats.Condemned++
	}
	if s.Canary == nil || s.AwaitsPromotion() || s.Canary.Promotion == "promoted by hand" {
		return
	}

	w.stats.Promoted++
	image := cluster.ImageOf(&s.Spec)
	isEarly := !old.InCanaryPhase() || time.Since(old.Canary.StartedAt) < promoteAfter
	if isEarly || strings.HasSuffix(image, worseSuffix) || s.Spec.Name == "manual" {
		w.failf("%s of service %s is promoted after the trial %+v", image, s.Spec.Name, old.Canary)
	}
	ck.approved[image] = true
}

// checkApproved checks that an ordinary slot gets no image before its promotion.
func (ck *checker) checkApproved(t *cluster.Task) {
	if image := t.Spec.ContainerSpec.Image; ck.world.opts.Canaries && !t.IsCanary() && !ck.approved[image] {
		ck.world.failf("task %s of %s has %s before its promotion", t.ID, t.Name(), image)
	}
}

// checkCanaryStop checks that a canary of a trial stops only if its node is unfit, or the trial ends.
func (ck *checker) checkCanaryStop(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) {
	n, ok := store.Get[*cluster.Node](snap, t.NodeID)
	isFit := ok && !ck.changedSinceRound(n) && !nodeEvictsTasks(n)
	if isFit && svc.InCanaryPhase() && svc.Replicas() > 0 && sameTemplate(svc, t) {
		ck.world.failf("canary %s of %s was stopped (desired %s) without a reason", t.ID, t.Name(), t.DesiredState)
	}
}

// unsettledCanaries describes canaries that are missing, superfluous or still to be decided on, or returns "". Only a
// user or a lack of room may keep them waiting.
func unsettledCanaries(snap *store.Snapshot, s *cluster.Service) string {
	live, running, replicaWaits := 0, 0, false
	for t := range snap.TasksByService(s.ID) {
		isRunning := t.Status.State == swarm.TaskStateRunning
		switch {
		case !t.WantsToRun():
		case !t.IsCanary():
			replicaWaits = replicaWaits || !isRunning
		case isRunning && sameTemplate(s, t):
			live, running = live+1, running+1
		default:
			live++
		}
	}

	isSettled := live == 0
	switch {
	case s.Canary == nil, s.HookWait != nil:
	case s.InCanaryPhase():
		isSettled = s.Spec.Name == "manual" && live == s.Canary.Tasks && running == live && s.Replicas() > 0
	case s.AwaitsPromotion():
		isSettled = isSettled && s.Replicas() == 0
	default:
		isSettled = isSettled && replicaWaits
	}

	if isSettled {
		return ""
	}
	return fmt.Sprintf("service %s has %d canaries: %+v, %+v", s.Spec.Name, live, s.Canary, s.UpdateStatus)
}
