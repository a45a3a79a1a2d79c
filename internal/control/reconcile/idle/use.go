package idle

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// maxReportAge is the age above which a node's report no longer shows that a stack is idle.
	maxReportAge = 30 * time.Second
	// sleepAfterBackup is how long a stack stays awake at most after a backup for which it has woken.
	sleepAfterBackup = 30 * time.Second
)

// listEdges returns the nodes that run the edge. One that is down reaches no task, and does not keep stacks awake.
func listEdges(snap *store.Snapshot) (nodes []*cluster.Node) {
	settings := snap.Edge()
	if settings == nil {
		return nil
	}

	for n := range store.List[*cluster.Node](snap) {
		if settings.Spec.Selects(n) && n.Status.State != swarm.NodeStateDown {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// reportOf returns a node's latest report and its time. The report is empty if there is no recent one.
func (b *planBuilder) reportOf(nodeID string) (sleep.Report, time.Time) {
	observer, ok := b.env.Observed.(Observer)
	if !ok {
		return sleep.Report{}, time.Time{}
	}

	report, at := observer.Use(nodeID)
	if report == nil || b.env.Now.Sub(at) > maxReportAge {
		return sleep.Report{}, time.Time{}
	}
	return *report, at
}

// lastUse is the most recent sign that a stack is in use.
type lastUse struct {
	// idleFor is how long ago that was when it was reported, at the time reportedAt.
	idleFor    time.Duration
	reportedAt time.Time
	what       string
}

// findLastUse returns the stack's most recent use. Whatever a node has not reported counts as being in use.
func (b *planBuilder) findLastUse(s stack) lastUse {
	last := lastUse{idleFor: math.MaxInt64}
	note := func(idleFor time.Duration, at time.Time, what string) {
		if idleFor < last.idleFor {
			last = lastUse{idleFor, at, what}
		}
	}

	for _, svc := range s.sleepers {
		b.noteCalls(svc, note)

		name := svc.Spec.Name
		for _, n := range b.edgesOf(svc) {
			report, at := b.reportOf(n.ID)
			switch traffic, isReported := report.Traffic[svc.ID]; {
			case !isReported:
				note(0, time.Time{}, "the edge on "+n.Description.Hostname+" has not reported on "+name)
			case traffic.IsOpen:
				note(0, at, name+" has an open request")
			default:
				note(traffic.IdleFor, at, name+" has had a request or a new route")
			}
		}

		for t := range b.snap.TasksByService(svc.ID) {
			if !status.IsRunning(b.snap, t) {
				continue
			}

			note(b.env.Now.Sub(t.RunningAt), b.env.Now, name+" has started")
			report, at := b.reportOf(t.NodeID)
			switch work, isReported := report.Work[svc.ID]; {
			case !isReported:
				note(0, time.Time{}, "the node of "+t.Name()+" has not reported on it")
			case work.HasSession:
				note(0, at, name+" has an exec, a copy or a port forward")
			default:
				note(work.IdleFor, at, name+" has been at work")
			}
		}
	}
	return last
}

// edgesOf returns the nodes at which requests for the service may arrive.
func (b *planBuilder) edgesOf(svc *cluster.Service) []*cluster.Node {
	if !svc.WantsEdge() {
		return nil
	}
	return b.edges
}

// findReasonToStayAwake returns why a stack that is awake must not fall asleep now, and when that may end without a
// change to the cluster state. The reason is empty if the stack may sleep.
func (b *planBuilder) findReasonToStayAwake(s stack) (reason string, lookAgainAt time.Time) {
	after := s.sleepAfter()
	if s.isAny(sleep.BackingUp) {
		after = min(after, sleepAfterBackup)
	}

	if use, mustRestFor := b.findRecentUse(s, after); use.idleFor < mustRestFor {
		reason = use.what
		if use.idleFor > 0 {
			reason += fmt.Sprintf(" in the last %s", use.idleFor.Truncate(time.Second)+time.Second)
		}

		// Only a later report can show that the time is up.
		left := mustRestFor - use.idleFor - b.env.Now.Sub(use.reportedAt)
		if use.reportedAt.IsZero() || left < reportInterval {
			left = reportInterval
		}
		return reason, b.env.Now.Add(left)
	}

	reason = b.findPresentObstacle(s)
	if reason == "" {
		reason = b.findLackOfRoom(s, b.isAboutToSleep)
	}
	return reason, b.env.Now.Add(obstacleInterval)
}

// haveEdgesConfirmed reports whether each edge keeps the stack's new requests waiting. Its report of that also tells
// whether it still has earlier ones.
func (b *planBuilder) haveEdgesConfirmed(s stack) bool {
	for _, svc := range s.sleepers {
		for _, n := range b.edgesOf(svc) {
			if report, _ := b.reportOf(n.ID); report.Traffic[svc.ID].Nap != svc.Sleep.Nap {
				return false
			}
		}
	}
	return true
}

// isUsedDuringBackup reports whether a stack that has woken for a backup may have got new data since.
func (b *planBuilder) isUsedDuringBackup(s stack) bool {
	// A service without a state has been added or has failed to wake, and one without the label must not sleep again.
	isChanged := func(svc *cluster.Service) bool { return svc.Sleep == nil || !cluster.MaySleep(&svc.Spec) }
	if slices.ContainsFunc(s.sleepers, isChanged) || b.findWork(s) != "" || b.isCalledSince(s, s.state().WantedAt) {
		return true
	}

	for _, svc := range s.sleepers {
		for _, n := range b.edgesOf(svc) {
			report, at := b.reportOf(n.ID)
			traffic, isReported := report.Traffic[svc.ID]
			if isReported && (traffic.IsOpen || at.Add(-traffic.IdleFor).After(svc.Sleep.WantedAt)) {
				return true
			}
		}

		if b.hasWork(svc, func(w sleep.Work) bool { return w.HasSession }) {
			return true
		}
	}
	return false
}

// hasOpenSession reports whether a sleep would cut off an exec, a copy or a port forward. One that has just ended does
// not count, because scripts run "exec" and then "stack sleep".
func (b *planBuilder) hasOpenSession(s stack) bool {
	isOpen := func(w sleep.Work) bool { return w.HasSession && w.IdleFor == 0 }
	return slices.ContainsFunc(s.sleepers, func(svc *cluster.Service) bool { return b.hasWork(svc, isOpen) })
}

// hasWork reports whether a node with a task of the service has reported something that matches.
func (b *planBuilder) hasWork(svc *cluster.Service, matches func(sleep.Work) bool) bool {
	for t := range b.snap.TasksByService(svc.ID) {
		if report, _ := b.reportOf(t.NodeID); t.WantsToRun() && matches(report.Work[svc.ID]) {
			return true
		}
	}
	return false
}
