package alertrules

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

// minRestDelay is the restart delay from which a task that exits with 0 counts as periodic work, not as an outage.
const minRestDelay = time.Minute

// Signals holds what a manager knows beyond the records. Its maps are by node ID, and nil until it knows.
type Signals struct {
	Reports map[string]*usage.Report
	// Voters has an entry for each manager with a vote, which is true if the manager can be reached.
	Voters map[string]bool
	// ClockOffsets has an entry for each node whose clock is too far off.
	ClockOffsets map[string]time.Duration
	// ClockJump is the latest jump of this manager's clock.
	ClockJump store.ClockJump

	Outside  Outside
	Requests Requests
}

// World holds all that rules look at.
type World struct {
	snap     *store.Snapshot
	now      time.Time
	signals  Signals
	nodes    map[string]*cluster.Node
	services map[string]*service
}

// service holds a service with a summary of its tasks.
type service struct {
	*cluster.Service
	running int // slots
	wanted  int
	// troubled holds the slots that lack a running task or have been restarted.
	troubled []slot
	// usage is nil if no task was measured. It is partial if a node with a running task has not reported.
	usage    *usage.Row
	partial  bool
	lastKill *usage.Kill
}

// slot holds the tasks of a slot, newest first. It is never empty.
type slot []*cluster.Task

// NewWorld summarizes the records, in one pass over all tasks.
func NewWorld(snap *store.Snapshot, now time.Time, signals Signals) *World {
	w := &World{
		snap:     snap,
		now:      now,
		signals:  signals,
		nodes:    map[string]*cluster.Node{},
		services: map[string]*service{},
	}
	for n := range store.List[*cluster.Node](snap) {
		w.nodes[n.ID] = n
	}
	for s := range store.List[*cluster.Service](snap) {
		w.services[s.ID] = w.summarize(s)
	}

	w.addReports()
	return w
}

func (w *World) addReports() {
	sums := usage.Sums{}
	for _, report := range w.signals.Reports {
		for id, part := range report.Services {
			sums.Add(id, part)
		}
		for _, kill := range report.Kills {
			if s := w.services[kill.ServiceID]; s != nil && (s.lastKill == nil || kill.At.After(s.lastKill.At)) {
				s.lastKill = &kill
			}
		}
	}

	for id, row := range sums.Rows() {
		if s := w.services[id]; s != nil {
			s.usage = &row
		}
	}
}

func (w *World) summarize(record *cluster.Service) *service {
	s := &service{Service: record}
	slots := w.listSlots(record)
	if record.Spec.Mode.Replicated != nil {
		s.wanted = max(0, int(record.Replicas())-len(slots)) // not created yet
	}

	for _, tasks := range slots {
		i := slices.IndexFunc(tasks, w.isRunning)
		if i < 0 && w.isExcused(tasks) {
			continue
		}

		s.wanted++
		if i >= 0 {
			node := w.nodes[tasks[i].NodeID]
			s.running++
			s.partial = s.partial || node.FeatureLevel() >= cluster.Level2 && w.signals.Reports[node.ID] == nil
		}
		if i < 0 || tasks[0].Attempt > 0 {
			s.troubled = append(s.troubled, tasks)
		}
	}

	if record.Spec.Mode.Replicated != nil {
		s.wanted = min(s.wanted, int(record.Replicas()))
	}
	return s
}

func (w *World) listSlots(s *cluster.Service) (slots []slot) {
	bySlot := func(a, b *cluster.Task) int {
		if a.Global {
			return cmp.Compare(a.NodeID, b.NodeID)
		}
		return cmp.Compare(a.Slot, b.Slot)
	}

	tasks := slices.Collect(w.snap.TasksByService(s.ID))
	tasks = slices.DeleteFunc(tasks, func(t *cluster.Task) bool {
		return t.DesiredState == swarm.TaskStateRemove || t.IsCanary()
	})
	slices.SortFunc(tasks, func(a, b *cluster.Task) int {
		return cmp.Or(bySlot(a, b), status.NewestFirst(a, b))
	})

	start := 0
	for i := range tasks {
		if i+1 == len(tasks) || bySlot(tasks[i], tasks[i+1]) != 0 {
			slots = append(slots, tasks[start:i+1])
			start = i + 1
		}
	}

	return slots
}

func (w *World) isRunning(t *cluster.Task) bool {
	return t.Status.State == swarm.TaskStateRunning && t.WantsToRun() && w.isUp(t.NodeID)
}

func (w *World) isUp(nodeID string) bool {
	n := w.nodes[nodeID]
	return n != nil && n.Status.State != swarm.NodeStateDown
}

// isExcused reports whether a slot has no running task on purpose.
func (w *World) isExcused(tasks slot) bool {
	newest := tasks[0]
	if newest.Global && !newest.WantsToRun() {
		inUse := w.isUp(newest.NodeID) && w.nodes[newest.NodeID].Spec.Availability == swarm.NodeAvailabilityActive
		return !inUse || !status.HasFailed(newest)
	}
	if !newest.WantsToRun() {
		return newest.Status.State == swarm.TaskStateComplete
	}

	policy := newest.Spec.RestartPolicy
	periodic := policy != nil && policy.Delay != nil && *policy.Delay >= minRestDelay
	return periodic && tasks.lastExitWasClean() && w.now.Before(newest.StartAt.Add(minRestDelay))
}

// lastEnded returns the newest task that has ended, or nil.
func (s slot) lastEnded() *cluster.Task {
	if i := slices.IndexFunc(s, (*cluster.Task).Ended); i >= 0 {
		return s[i]
	}
	return nil
}

func (s slot) lastExitWasClean() bool {
	t := s.lastEnded()
	return t != nil && t.Status.State == swarm.TaskStateComplete
}

func nodeName(n *cluster.Node) string { return cmp.Or(n.Description.Hostname, n.ID) }
