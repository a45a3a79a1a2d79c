package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
)

// minRestDelay is the restart delay from which a task that exits with 0 counts as periodic work, not as an outage.
const minRestDelay = time.Minute

// ForPeople is the patience of the console and of `shoal status`, where somebody looks who can judge for himself.
var ForPeople = Patience{Exits: 2, Start: 2 * time.Minute}

// Slot holds the tasks of one slot, with the newest first. It is never empty.
type Slot []*cluster.Task

// Standing says how well a service serves, with tasks of whichever spec.
type Standing struct {
	Intent intent.Intent
	// Slots has those of canaries too, which count for nothing else. Of a job, it has those of the current run.
	Slots []Slot
	// Running and Wanted count slots. One that has completed, rests between two runs, or is asleep and can wake, is not
	// wanted.
	Running, Wanted int

	// IsStuck means that a slot has no running task, and is not merely starting. [Diagnose] says why. StuckSince is when
	// that began, if it is known.
	IsStuck    bool
	StuckSince time.Time
	// IsUnreachable means that tasks run, but none of them listens where the service's routes lead.
	IsUnreachable bool
	// HasIdlePort means that a running task does not listen on a published port.
	HasIdlePort bool
	// IsTooEarly means that a task is not ready or does not listen, and that its start is not late yet.
	IsTooEarly bool
	// StartTime is how long a start may take, to judge by the last one. It is 0 if no record tells that.
	StartTime time.Duration

	// Restarts is of the slot that has failed most often of late, if that has used up the patience.
	Restarts Failures

	blocked int // how many sleeping slots could not start
}

// JudgeStanding returns the standing of a service.
func JudgeStanding(snap Evidence, s *cluster.Service, now time.Time, p Patience) Standing {
	return judgeStandingWith(snap, s, intent.Of(snap, s, now), now, p)
}

func judgeStandingWith(snap Evidence, s *cluster.Service, in intent.Intent, now time.Time, p Patience) Standing {
	slots := listSlots(snap, s)
	in, starts := settleSleep(snap, in, slots, now), newStartClock(slots, now)
	st := Standing{Intent: in, Slots: slots, StartTime: starts.usual}

	replicas := 0
	for _, slot := range st.Slots {
		if slot[0].IsCanary() {
			continue
		}
		replicas++

		if f := countSince(slot, now.Add(-RecentTime), HasFailed); f.Count >= p.Exits && f.Count > st.Restarts.Count {
			st.Restarts = f
		}

		running := slot.FindRunning(snap)
		st.IsTooEarly = st.IsTooEarly || starts.hasEarlyFinding(slot[0]) ||
			(running != nil && starts.hasYetToListen(running))

		isStuck := false
		switch {
		case isPausedByUser(running):
			isStuck = true
		case running != nil:
			st.Running++
		case slot.isExcused(snap, s, now):
			continue
		case !in.Reason.IsAboutSleep():
			isStuck = slot.isStuck(snap, starts, p.Start)
		case in.Reason != intent.FallingAsleep && slot.isBlocked(snap, in):
			isStuck = true
			st.blocked++
		default: // it waits for its turn to start
			isStuck = in.Reason == intent.Waking && slot.hasJustFailed()
		}

		st.Wanted++
		if isStuck && !st.IsStuck {
			st.IsStuck = true
			if running == nil { // no record says when a pause began
				st.StuckSince = findLackTime(snap, slot.FindCause())
			}
		}
	}

	if s.Spec.Mode.Replicated != nil {
		uncreated := max(0, int(s.Replicas())-replicas)
		st.Wanted = min(st.Wanted+uncreated, int(s.Replicas()))
	}

	isResting := in.Reason == intent.Asleep || in.Reason == intent.FallingAsleep
	switch {
	case in.Reason.IsAboutSleep() && in.Trouble != "":
		st.IsStuck = true
	case isResting && !st.IsStuck:
		st.Wanted = st.Running
	case describeWait(s) != "":
		st.IsStuck, st.StuckSince = hasWaitedTooLong(s, in, now, p), s.UpdatedAt
	}

	st.IsUnreachable = st.Running > 0 && isUnreachable(snap, s, st.Slots, now)
	st.HasIdlePort = hasIdlePort(snap, s, st.Slots, starts)
	return st
}

// DescribeShortage returns the problem of a service that lacks tasks that serve.
func (st Standing) DescribeShortage() string {
	if st.IsUnreachable {
		return "is unreachable"
	}
	return fmt.Sprintf("has %d of %d tasks", st.Running, st.Wanted)
}

// describeWait returns what keeps a service from starting any task, or "".
func describeWait(s *cluster.Service) string {
	if unmet := s.UnmetDependencies(); len(unmet) > 0 {
		return "it waits for " + unmet[0].String()
	}
	if s.StartsAfterHooks() && s.UpdateStatus != nil {
		return s.UpdateStatus.Message
	}
	return ""
}

// hasWaitedTooLong reports whether a service is stuck in what [describeWait] names.
func hasWaitedTooLong(s *cluster.Service, in intent.Intent, now time.Time, p Patience) bool {
	switch {
	case s.HookWait != nil && s.HookWait.Failed:
		return true
	case s.HookWait != nil && s.HookWait.Task != "" && in.Reason == intent.WaitingForHooks: // a migration may take long
		return in.Trouble != ""
	}
	return now.Sub(s.UpdatedAt) > p.Start
}

func listSlots(snap Records, s *cluster.Service) (slots []Slot) {
	bySlot := func(a, b *cluster.Task) int {
		if a.Global {
			return cmp.Compare(a.NodeID, b.NodeID)
		}
		return cmp.Compare(a.Slot, b.Slot)
	}

	var replicas, canaries []*cluster.Task
	for t := range snap.TasksByService(s.ID) {
		ofOtherRun := s.JobStatus != nil && t.JobIteration != nil && *t.JobIteration != s.JobStatus.JobIteration
		switch {
		case ofOtherRun, t.DesiredState == swarm.TaskStateRemove:
		case t.IsCanary():
			canaries = append(canaries, t)
		default:
			replicas = append(replicas, t)
		}
	}

	for _, tasks := range [][]*cluster.Task{replicas, canaries} {
		slices.SortFunc(tasks, func(a, b *cluster.Task) int { return cmp.Or(bySlot(a, b), NewestFirst(a, b)) })
		start := 0
		for i := range tasks {
			if i+1 == len(tasks) || bySlot(tasks[i], tasks[i+1]) != 0 {
				slots = append(slots, tasks[start:i+1])
				start = i + 1
			}
		}
	}
	return slots
}

// FindRunning returns the newest task that [IsRunning], or nil.
func (s Slot) FindRunning(snap Records) *cluster.Task {
	return s.find(func(t *cluster.Task) bool { return IsRunning(snap, t) })
}

// FindCause returns the newest task or, if that is a restart without an error yet, the one that led to it.
func (s Slot) FindCause() *cluster.Task {
	ended := s.find((*cluster.Task).Ended)
	if ended != nil && s[0].Status.Err == "" && (s[0].Attempt > 0 || HasFailed(ended)) {
		return ended
	}
	return s[0]
}

// HasExitedCleanly reports whether the last task that has ended did so with 0.
func (s Slot) HasExitedCleanly() bool {
	t := s.find((*cluster.Task).Ended)
	return t != nil && t.Status.State == swarm.TaskStateComplete
}

func (s Slot) find(match func(*cluster.Task) bool) *cluster.Task {
	if i := slices.IndexFunc(s, match); i >= 0 {
		return s[i]
	}
	return nil
}

// isExcused reports whether a slot has no running task on purpose.
func (s Slot) isExcused(snap Records, service *cluster.Service, now time.Time) bool {
	switch newest := s[0]; {
	case newest.Status.State == swarm.TaskStateComplete && isServer(service):
		return false
	case newest.Global && !newest.WantsToRun():
		n, _ := snap.Node(newest.NodeID)
		inUse := !isOnDownNode(snap, newest) && n != nil && n.Spec.Availability == swarm.NodeAvailabilityActive
		return !inUse || !HasFailed(newest)
	case !newest.WantsToRun(), newest.Ended():
		return newest.Status.State == swarm.TaskStateComplete
	default:
		return isPeriodic(&newest.Spec) && s.HasExitedCleanly() && now.Before(newest.StartAt.Add(minRestDelay))
	}
}

// isServer reports whether visitors notice if the service's program ends. In a stack without the behavior changes of
// 0.5 such an exit fails no deploy, but is still reported for a service with a route.
func isServer(s *cluster.Service) bool {
	hasRoute := s.WantsEdge() && cluster.WaitsForPorts(s.Spec.Labels) && !cluster.IsJob(&s.Spec)
	return hasRoute || cluster.MustKeepRunning(&s.Spec)
}

// isPeriodic reports whether a task that exits with 0 rests for long before the next one starts.
func isPeriodic(spec *swarm.TaskSpec) bool {
	policy := spec.RestartPolicy
	return policy != nil && policy.Delay != nil && *policy.Delay >= minRestDelay
}

// isStuck reports whether a slot lacks its task for another reason than a start that is on time. patience is the least
// time that a start gets.
func (s Slot) isStuck(snap Records, starts startClock, patience time.Duration) bool {
	if n, ok := snap.Node(s[0].NodeID); ok && n.IsUnheard() {
		return false // within seconds, the node reports or is down
	}

	t := s.FindCause()
	hasProblem := t.Status.Err != "" || (t.Finding != nil && !starts.hasEarlyFinding(t))
	isLate := starts.now.Sub(DueAt(t)) >= max(patience, starts.usual)
	return t.Ended() || t.Attempt > 0 || hasProblem || isOnDownNode(snap, t) || isLate
}

// isPausedByUser reports whether a task, which may be nil, runs in a paused container.
func isPausedByUser(t *cluster.Task) bool {
	return t != nil && t.Finding != nil && t.Finding.Kind == cluster.FindingPaused
}

func findLackTime(snap Records, t *cluster.Task) time.Time {
	switch {
	case t.Ended():
		return t.EndedAt
	case isOnDownNode(snap, t):
		return time.Time{}
	}
	return t.CreatedAt
}

// isOnDownNode reports whether the task has a node, and that is down or removed.
func isOnDownNode(snap Records, t *cluster.Task) bool {
	n, ok := snap.Node(t.NodeID)
	return t.NodeID != "" && (!ok || n.Status.State == swarm.NodeStateDown)
}

// DescribeTask returns a sentence on how a task has ended, or on why it does not run.
func DescribeTask(snap Records, t *cluster.Task) string {
	name, node := TaskName(snap, t), nodeName(snap, t.NodeID)
	if t.Global && t.Ended() {
		name = t.ServiceName
	}

	switch {
	case HasFailed(t):
		return fmt.Sprintf("%s failed on %s: %s", name, node, shortenError(t.Status.Err))
	case t.Status.State == swarm.TaskStateComplete:
		return fmt.Sprintf("%s exited on %s with code 0", name, node)
	case t.Ended():
		return fmt.Sprintf("%s was stopped on %s", name, node)
	case isOnDownNode(snap, t):
		return "node " + node + " is down"
	case t.Status.Err != "":
		return t.Status.Err
	}
	return fmt.Sprintf("%s is still %s", name, t.Status.State)
}

// TaskName names a global service's task after its node's name rather than its ID.
func TaskName(snap Records, t *cluster.Task) string {
	if t.Slot == 0 && t.NodeID != "" && !t.IsSide() {
		return t.ServiceName + "." + nodeName(snap, t.NodeID)
	}
	return t.Name()
}

func nodeName(snap Records, id string) string {
	if n, ok := snap.Node(id); ok {
		return cmp.Or(n.Description.Hostname, id)
	}
	return id
}
