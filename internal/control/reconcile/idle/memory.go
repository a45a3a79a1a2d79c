package idle

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// assumedMemory stands for a task that has never been measured.
	assumedMemory = 64 << 20
	// A tenth of a node's memory stays free, within these bounds, because running programs grow and need their files
	// cached.
	minHeadroom = 64 << 20
	maxHeadroom = 512 << 20
	// newLeaderPatience is how long a new leader waits for a node's report before it wakes a stack there unchecked.
	newLeaderPatience = 10 * time.Second
	// placementTime is how long the tasks of a restored swarm get to find their nodes.
	placementTime = 5 * time.Second
)

// wakeRequest is a sleeping stack that is needed.
type wakeRequest struct {
	stack
	cause sleep.Cause
	since time.Time
}

// wakeInOrder wakes the stacks that fit, and begins with the one that has waited longest. A stack that does not fit
// holds up no other, since it might never fit.
func (b *planBuilder) wakeInOrder(requests []wakeRequest) {
	if len(requests) == 0 {
		return
	}

	slices.SortStableFunc(requests, func(x, y wakeRequest) int { return x.since.Compare(y.since) })
	promised, isBackingUp := b.sumWakingStacks()
	turns := b.countTurns()

	for _, r := range requests {
		isRestore := r.cause == sleep.ForRestore
		needs := b.sumMemory(r.stack, b.listStarting)
		nodes := slices.Sorted(maps.Keys(needs))
		shortage, isKnown := b.findShortage(r.stack, promised)
		hasTurn := b.hasFreeTurns(nodes, turns)
		switch {
		case r.state().IsForced:
			shortage, hasTurn = "", true
		case isRestore && b.env.Now.Sub(r.since) < placementTime: // a task without a node would seem to need no memory
			shortage, hasTurn = "", false
		case !isKnown: // a report is on its way, which is no trouble
			shortage, hasTurn = r.state().Shortage, false
		}

		// Backups are all due at one time of the night. They take turns, and so leave the memory to visitors.
		isBackup := r.cause == sleep.ForBackup
		if isBackup && slices.ContainsFunc(nodes, func(id string) bool { return isBackingUp[id] }) {
			hasTurn = false
		}

		switch {
		case shortage == "" && hasTurn:
			b.wake(r)
			for _, id := range nodes {
				promised[id] += needs[id]
				turns[id]++
				isBackingUp[id] = isBackingUp[id] || isBackup
			}
		case isBackup, isRestore && shortage != "": // no visitor waits, so the stack is not down
			b.withdrawRequest(r.stack)
			b.replanAt(b.env.Now.Add(obstacleInterval))
		default:
			b.enqueue(r, shortage)
			b.replanAt(b.env.Now.Add(reportInterval))
		}
	}
}

func (b *planBuilder) enqueue(r wakeRequest, shortage string) {
	b.change("stack "+r.name+" waits for memory or its turn", r.sleepers, func(svc *cluster.Service) {
		if svc.Sleep != nil {
			svc.Sleep.Cause, svc.Sleep.WantedAt, svc.Sleep.Shortage = r.cause, r.since, shortage
			b.allowForStops(svc)
		}
	})
}

// sumWakingStacks returns, by node, the memory that waking stacks will take beyond what the node has reported, and
// whether a stack is awake there for a backup.
func (b *planBuilder) sumWakingStacks() (promised map[string]int64, isBackingUp map[string]bool) {
	promised, isBackingUp = map[string]int64{}, map[string]bool{}
	listUnreported := func(svc *cluster.Service) []*cluster.Task {
		if !svc.Sleep.Is(sleep.Waking) {
			return nil
		}
		return slices.Concat(b.listStarting(svc), b.listUnmeasured(svc))
	}

	for _, s := range b.stacks {
		for id, bytes := range b.sumMemory(s, listUnreported) {
			promised[id] += bytes
		}

		if s.state().Cause != sleep.ForBackup {
			continue
		}
		for _, svc := range s.sleepers {
			for t := range b.snap.TasksByService(svc.ID) {
				isBackingUp[t.NodeID] = isBackingUp[t.NodeID] || t.WantsToRun()
			}
		}
	}
	return promised, isBackingUp
}

// listUnmeasured returns the service's tasks that have begun to run after their node last reported its free memory.
func (b *planBuilder) listUnmeasured(svc *cluster.Service) (tasks []*cluster.Task) {
	for t := range b.snap.TasksByService(svc.ID) {
		report, at := b.reportOf(t.NodeID)
		if status.IsRunning(b.snap, t) && report.TotalMemory > 0 && at.Before(t.RunningAt) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// sumMemory returns, by node, what some tasks of the stack's services are expected to use.
func (b *planBuilder) sumMemory(s stack, listTasks func(*cluster.Service) []*cluster.Task) map[string]int64 {
	sums := map[string]int64{}
	for _, svc := range s.sleepers {
		for _, t := range listTasks(svc) {
			if svc.Sleep != nil && t.NodeID != "" {
				sums[t.NodeID] += expectMemory(svc, t)
			}
		}
	}
	return sums
}

// expectMemory returns what a task of a dormant service will use.
func expectMemory(svc *cluster.Service, t *cluster.Task) int64 {
	measured := cmp.Or(svc.Sleep.Memory, assumedMemory)
	if t.SpecVersion > svc.Sleep.SpecVersion { // the measure is of the old program, which the change may have shrunk
		return min(measured, assumedMemory)
	}
	return measured
}

// findShortage returns why a sleeping stack cannot wake now, or "". The text stays the same while the free memory
// changes, since it is stored. isKnown is false while a new leader waits for a node's report.
func (b *planBuilder) findShortage(s stack, promised map[string]int64) (shortage string, isKnown bool) {
	// A task starts only after its predecessor has stopped, and has given its memory back.
	needs, returned := b.sumMemory(s, b.listStarting), b.sumMemory(s, b.listStopping)

	for _, id := range slices.Sorted(maps.Keys(needs)) {
		n, exists := b.snap.Node(id)
		if !exists {
			continue
		}

		report, at := b.reportOf(id)
		spare := report.FreeMemory - promised[id] - headroomOf(report)
		switch {
		case at.IsZero() && b.env.Now.Sub(b.env.Observed.LeaderSince()) < newLeaderPatience:
			return "", false
		case report.TotalMemory > 0 && needs[id]-returned[id] > spare:
			return fmt.Sprintf("node %s cannot spare the %s of memory that the stack last used there",
				n.Description.Hostname, text.Size(needs[id])), true
		}
	}
	return "", true
}

func headroomOf(r sleep.Report) int64 { return min(max(r.TotalMemory/10, minHeadroom), maxHeadroom) }

// measureMemory returns what the largest running task of a service uses, or 0 if no node has reported that.
func (b *planBuilder) measureMemory(svc *cluster.Service) (largest int64) {
	for t := range b.snap.TasksByService(svc.ID) {
		if report, _ := b.reportOf(t.NodeID); t.WantsToRun() {
			largest = max(largest, report.Work[svc.ID].Memory)
		}
	}
	return largest
}
