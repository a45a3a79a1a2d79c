package status

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
)

// placementTime is how long the scheduler may take to give a stopped task's room to its successor.
const placementTime = 5 * time.Second

// settleSleep returns the intent of a service that is to be asleep as that of one that is falling asleep, while its
// tasks stop. Their successors may find no node until then, which is no trouble.
func settleSleep(snap Records, in intent.Intent, slots []Slot, now time.Time) intent.Intent {
	isStopping := func(slot Slot) bool {
		return slices.ContainsFunc(slot, func(t *cluster.Task) bool {
			if t.Ended() {
				return isRefused(slot[0]) && !isOnDownNode(snap, t) && now.Sub(t.EndedAt) < placementTime
			}
			return t.DesiredState != swarm.TaskStateReady && t.OccupiesNode() && !isOnDownNode(snap, t)
		})
	}

	if in.Reason == intent.Asleep && slices.ContainsFunc(slots, isStopping) {
		in.Reason, in.Trouble = intent.FallingAsleep, ""
	}
	return in
}

func isRefused(t *cluster.Task) bool {
	return t.Status.Err != "" && cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
}

// isBlocked reports whether the task of a sleeping slot could not start if it were asked to.
func (s Slot) isBlocked(snap Records, in intent.Intent) bool {
	isUnprepared := s[0].Status.State != swarm.TaskStateReady
	isRejected := isUnprepared && s.hasJustFailed() && s.findLastEnded().Status.State == swarm.TaskStateRejected
	isStranded := in.Trouble != "" && (isOnDownNode(snap, s[0]) || isRefused(s[0])) // else it waits as planned
	return isStranded || isRejected
}

// hasJustFailed reports whether a task has failed, and none has run since. The count of attempts does not tell that,
// because a replica keeps it through its sleep.
func (s Slot) hasJustFailed() bool {
	isAlive := func(t *cluster.Task) bool { return t.Status.State == swarm.TaskStateRunning }
	last := s.findLastEnded()
	return last != nil && HasFailed(last) && s.find(isAlive) == nil
}

func (s Slot) findLastEnded() (last *cluster.Task) {
	for _, t := range s {
		if t.Ended() && (last == nil || t.EndedAt.After(last.EndedAt)) {
			last = t
		}
	}
	return last
}

// FindKill returns a task that had to be killed when its replica was last stopped. It returns nil if there is none, or
// if the service has changed in a way that the task's finding advises.
func FindKill(s *cluster.Service, slots []Slot) *cluster.Task {
	isKilled := func(t *cluster.Task) bool { return t.Finding != nil && t.Finding.Kind == cluster.FindingKilled }
	spec := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})

	for _, slot := range slots {
		// A sleeping replica that has moved to another node leaves a task that has never run.
		t := slot.find(func(t *cluster.Task) bool { return t.Ended() && (isKilled(t) || !t.RunningAt.IsZero()) })
		if t == nil || !isKilled(t) {
			continue
		}

		old := cmp.Or(t.Spec.ContainerSpec, &swarm.ContainerSpec{})
		stopsAlike := reflect.DeepEqual(old.Init, spec.Init) && old.StopSignal == spec.StopSignal &&
			reflect.DeepEqual(old.StopGracePeriod, spec.StopGracePeriod)
		startsAlike := slices.Equal(old.Command, spec.Command) && slices.Equal(old.Args, spec.Args)
		if stopsAlike && startsAlike {
			return t
		}
	}
	return nil
}
