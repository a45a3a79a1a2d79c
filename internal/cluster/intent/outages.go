package intent

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/order"
)

// This file finds the deadline of each planned outage, and what has gone wrong with it.

const (
	// maxDataStepTime is how long one step of a move, a restore or a write check may keep a service stopped. It exceeds
	// the ten minutes after which those steps fail by themselves, and let the service start again.
	maxDataStepTime = 15 * time.Minute
	// maxHookTime is how long a service may wait for its hooks. A migration has no deadline of its own.
	maxHookTime = time.Hour
)

func judgeRestore(r Records, s *cluster.Service) Intent {
	in := Intent{Reason: Restoring, Trouble: findLostTask(r, s)}
	for _, swap := range r.StackOf(s).ActiveRestore().Volumes {
		for v := range r.VolumesByName(swap.Name) {
			if v.ID != swap.ID {
				continue
			}

			in.Trouble = cmp.Or(in.Trouble, findLostTarget(r, v))

			// The time of the fetch does not count, because the services still run during it.
			move := cmp.Or(v.Moving, v.LastMove)
			isFetching := v.Moving != nil && !v.Closed()
			if move != nil && move.ID == swap.Move && !isFetching {
				in.Until = order.Latest(in.Until, move.Since.Add(maxDataStepTime))
			}
		}
	}
	return in
}

func judgeWriteCheck(r Records, s *cluster.Service) Intent {
	since := r.StackOf(s).ActiveWriteCheck().StoppingAt
	return Intent{Reason: CheckingWrites, Until: since.Add(maxDataStepTime), Trouble: findLostTask(r, s)}
}

// judgeSleep returns the intent for a service that sleeps or wakes. Trouble is set if a request could not wake it.
func judgeSleep(r Records, s *cluster.Service, reason Reason) Intent {
	in := Intent{Reason: reason, Trouble: s.Sleep.Shortage}
	if s.Sleep.Is(sleep.Waking) {
		in.Until = s.Sleep.Since.Add(sleep.MaxWakeTime)
	}

	// The scheduler refuses a task until its volume has arrived, which is as planned.
	if v := findClosedVolume(r, s); v != nil {
		in.Until = order.Latest(in.Until, v.Moving.Since.Add(maxDataStepTime))
		in.Trouble = cmp.Or(in.Trouble, describeDownNode(r, v.Home), findLostTarget(r, v))
		return in
	}

	for t := range r.TasksByService(s.ID) {
		if t.WantsToRun() && !t.Ended() {
			in.Trouble = cmp.Or(in.Trouble, describeDownNode(r, t.NodeID), describeRefusal(t))
		}
	}
	return in
}

// judgeStarts returns the intent for a service that should run. It is Serving unless some tasks are starting, and each
// of them for a planned reason.
func judgeStarts(r Records, s *cluster.Service, now time.Time) Intent {
	if v := findClosedVolume(r, s); v != nil {
		trouble := cmp.Or(describeDownNode(r, v.Home), findLostTarget(r, v))
		return Intent{Reason: MovingData, Until: v.Moving.Since.Add(maxDataStepTime), Trouble: trouble}
	}

	isWaiting := waitsForHooks(s)
	waiting := Intent{Reason: WaitingForHooks, Until: s.UpdatedAt.Add(maxHookTime)}
	if isWaiting && s.StartsAfterHooks() {
		return waiting
	}

	starts := listStarts(r, s)
	if len(starts) == 0 {
		return Intent{Reason: Serving}
	}

	in := Intent{Reason: Replacing}
	for _, st := range starts {
		switch until := st.findRebootEnd(r); {
		case now.Before(until):
			in.Reason, in.Until = Rebooting, order.Latest(in.Until, until)
		case st.followsFailure(r), hasFailedUpdate(s):
			return Intent{Reason: Serving}
		case isWaiting: // the scheduler refuses a task that waits for its dependencies
		case describeRefusal(st.task) != "":
			return Intent{Reason: Serving}
		default:
			in.Until = order.Latest(in.Until, st.findDeadline(s))
		}
	}

	if isWaiting && in.Reason == Replacing {
		return waiting
	}
	return in
}

// hasFailedUpdate reports whether the service's update or rollback has been given up. Its new task may still be
// starting, but nobody expects it to run any more.
func hasFailedUpdate(s *cluster.Service) bool {
	u := s.UpdateStatus
	return u != nil && (u.State == swarm.UpdateStatePaused || u.State == swarm.UpdateStateRollbackPaused)
}

func waitsForHooks(s *cluster.Service) bool {
	if s.HookWait != nil && s.HookWait.Failed {
		return false
	}

	// A service that is only waiting for its turn in a rollout keeps its tasks.
	isHookRunning := s.HookWait != nil && (s.HookWait.Task != "" || s.StartsAfterHooks())
	return isHookRunning || len(s.UnmetDependencies()) > 0
}

// findClosedVolume returns a volume of the service that no task may use until its move has ended, or nil.
func findClosedVolume(r Records, s *cluster.Service) *cluster.Volume {
	isService := func(u cluster.VolumeUser) bool { return u.Service == s.Spec.Name }
	for v := range r.MovingVolumes() {
		if v.Closed() && slices.ContainsFunc(v.Users, isService) {
			return v
		}
	}
	return nil
}

// start is a task that should run and does not yet.
type start struct {
	task *cluster.Task
	// previous is the newest of the slot's other tasks, or nil if the swarm has kept none.
	previous *cluster.Task
}

func listStarts(r Records, s *cluster.Service) (starts []start) {
	if cluster.IsJob(&s.Spec) { // a job serves no requests, so its starts are no outage
		return nil
	}

	for t := range r.TasksByService(s.ID) {
		if t.WantsToRun() && !t.IsCanary() && cluster.StateBefore(t.Status.State, swarm.TaskStateRunning) {
			starts = append(starts, start{task: t})
		}
	}
	if len(starts) == 0 {
		return nil
	}

	bySlot := make(map[string]*start, len(starts))
	for i := range starts {
		bySlot[starts[i].task.SlotClaim()] = &starts[i]
	}
	for t := range r.TasksByService(s.ID) {
		st := bySlot[t.SlotClaim()]
		if st != nil && st.task != t && (st.previous == nil || t.CreatedAt.After(st.previous.CreatedAt)) {
			st.previous = t
		}
	}
	return starts
}

// findRebootEnd returns the end of the maintenance window of a node that is down and has one of the two tasks, or zero.
func (st start) findRebootEnd(r Records) (until time.Time) {
	for _, t := range []*cluster.Task{st.task, st.previous} {
		if t == nil || t.Ended() {
			continue
		}
		if n, exists := r.Node(t.NodeID); exists && n.Status.State == swarm.NodeStateDown {
			until = order.Latest(until, n.MaintenanceUntil)
		}
	}
	return until
}

// followsFailure reports whether the task replaces one that has exited by itself or was lost, or is lost itself.
func (st start) followsFailure(r Records) bool {
	if describeDownNode(r, st.task.NodeID) != "" {
		return true
	}
	if st.previous == nil {
		return st.task.Attempt > 0
	}

	// Only a restart after an exit counts an attempt. A rollback after a failed release counts none.
	hasExited := st.task.Attempt > st.previous.Attempt
	isLost := !st.previous.Ended() && describeDownNode(r, st.previous.NodeID) != ""
	return hasExited || isLost || st.previous.Status.State == swarm.TaskStateOrphaned
}

// findDeadline returns by when the task should run. A short [cluster.LabelReadyTimeout] does not count, because the
// time also covers the pull of the image and the stop of the previous task.
func (st start) findDeadline(s *cluster.Service) time.Time {
	since := order.Latest(st.task.CreatedAt, st.task.StartAt)
	if st.previous != nil {
		since = order.Latest(since, st.previous.EndedAt)
	}
	return since.Add(max(cluster.ReadyTimeout(s.Spec.Labels), cluster.DefaultReadyTimeout))
}

// findLostTask returns the trouble if a task of the service cannot be stopped, because its node is down.
func findLostTask(r Records, s *cluster.Service) (trouble string) {
	for t := range r.TasksByService(s.ID) {
		if !t.Ended() {
			trouble = cmp.Or(trouble, describeDownNode(r, t.NodeID))
		}
	}
	return trouble
}

// findLostTarget returns the trouble if the node that is to have the volume's data is down.
func findLostTarget(r Records, v *cluster.Volume) string {
	if v.Moving != nil {
		return describeDownNode(r, v.Moving.To)
	}
	return describeDownNode(r, v.Home)
}

// describeDownNode returns "" unless the node is down or has been removed. The ID may be empty.
func describeDownNode(r Records, id string) string {
	switch n, exists := r.Node(id); {
	case id == "":
	case !exists:
		return "its node has been removed"
	case n.Status.State == swarm.NodeStateDown:
		return "node " + cmp.Or(n.Description.Hostname, id) + " is down"
	}
	return ""
}

// describeRefusal returns why the scheduler has found no node for the task, or "".
func describeRefusal(t *cluster.Task) string {
	if cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned) {
		return t.Status.Err
	}
	return ""
}
