// Package canaryscore keeps, on the leader, the standing of each service's canaries.
//
// After each round of measuring, a [Board] takes the edges' new counts and a snapshot, decides which of the counts and
// how much of the time can be trusted, and gives those to package verdict. The planner of services reads the result,
// and writes only the outcome. Nothing here goes through Raft, so a new leader starts each trial again.
package canaryscore

import (
	"fmt"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/verdict"
)

// Round holds what a manager has learned in one round of measuring.
type Round struct {
	// End is in swarm time. The round began one [usage.Interval] earlier.
	End      time.Time
	Requests usage.RequestSums
	// Reported tells whether a node's report has arrived.
	Reported func(nodeID string) bool
}

func (r *Round) start() time.Time { return r.End.Add(-usage.Interval) }

// Board holds the trials of one leader's term. Its zero value is empty, and it is safe for concurrent use.
type Board struct {
	mu     sync.Mutex
	trials map[string]entry // by service ID
}

type entry struct {
	verdict.Trial
	startedAt time.Time // tells the trials of a service apart
	version   string
	isRepeat  bool // the trial before was of the same version
	scoredAt  time.Time
}

// Standing returns the standing of the service's current trial. It is zero before that one's first round.
func (b *Board) Standing(svc *cluster.Service) verdict.Standing {
	b.mu.Lock()
	defer b.mu.Unlock()

	if e := b.trials[svc.ID]; svc.InCanaryPhase() && e.startedAt.Equal(svc.Canary.StartedAt) {
		return e.Standing
	}
	return verdict.Standing{}
}

// Score adds a round to each trial in snap, and returns the IDs of their services.
func (b *Board) Score(snap *store.Snapshot, r Round) (scored []string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for svc := range store.List[*cluster.Service](snap) {
		if !svc.InCanaryPhase() {
			continue
		}

		if b.trials == nil {
			b.trials = map[string]entry{}
		}
		b.trials[svc.ID] = b.trials[svc.ID].after(snap, svc, &r)
		scored = append(scored, svc.ID)
	}

	// A trial that has ended is kept while its last requests may still arrive.
	for id, e := range b.trials {
		if e.scoredAt.Before(r.start()) {
			delete(b.trials, id)
		}
	}
	return scored
}

// after returns the service's entry after one more round. e may be zero, or that of an earlier trial.
func (e entry) after(snap *store.Snapshot, svc *cluster.Service, r *Round) entry {
	if !e.startedAt.Equal(svc.Canary.StartedAt) {
		version := cluster.TemplateVersion(&svc.Spec.TaskTemplate)
		e = entry{
			Trial:     verdict.Trial{Share: svc.Canary.Share},
			startedAt: svc.Canary.StartedAt,
			version:   version,
			isRepeat:  version == e.version,
		}
	}

	e.scoredAt = r.End
	e.NoEdge = !hasDrawingEdge(snap, svc)
	if !r.End.After(e.startedAt) {
		return e
	}
	if e.isRepeat && r.start().Before(e.startedAt) { // the round's counts may be those of the earlier canaries
		return e
	}

	canaries := findCanaries(snap, svc, r)
	round := verdict.Round{
		Length:   coveredSince(e.startedAt, r),
		Starting: canaries.running == 0 || r.start().Sub(canaries.lastStart) < verdict.WarmUp,
	}

	switch missing := svc.Canary.Tasks - canaries.running; {
	case missing == 1:
		round.Obstacle = "a canary was not running"
	case missing > 1:
		round.Obstacle = fmt.Sprintf("%d canaries were not running", missing)
	case canaries.inDoubt:
		round.Obstacle = "a canary's node does not report"
	case !e.NoEdge && r.Requests.Span == 0:
		round.Obstacle = "no edge reports"
	default:
		round.Length = min(round.Length, coveredSince(canaries.lastStart, r))
	}

	// The time of a planned outage counts neither towards the promotion, nor towards giving up on the canaries.
	if effects := intent.Of(snap, svc, r.End).Effects(); effects.Canaries == intent.Pause {
		round.Length, round.Obstacle = 0, "the service was "+effects.Word
	}

	// Requests to a lost node fail for seconds, which is no fault of the version. Leaving out a round for a reason
	// that is not in its counts does not bias them.
	if !canaries.inDoubt {
		round.Canary, round.Old = splitRequests(snap, svc.ID, e.version, r)
	}

	e.Trial = e.After(round)
	return e
}

// coveredSince returns how much of the round lies after t.
func coveredSince(t time.Time, r *Round) time.Duration {
	return min(max(r.End.Sub(t), 0), usage.Interval)
}

// splitRequests returns the requests of the version on trial, and those of the replicas' other versions. That leaves
// out the canaries of an earlier trial, whose errors would speak for these.
func splitRequests(snap *store.Snapshot, serviceID, version string, r *Round) (canary, old usage.Drawn) {
	all := r.Requests.Services[serviceID]
	others := usage.ByVersion{}
	for t := range snap.TasksByService(serviceID) {
		if len(all) > 0 && !t.IsCanary() && (t.EndedAt.IsZero() || t.EndedAt.After(r.start())) {
			v := cluster.TemplateVersion(&t.Spec)
			others[v] = all[v]
		}
	}

	delete(others, version)
	return all[version].Drawn, others.Sum().Drawn
}

// canaryState sums up a service's canaries.
type canaryState struct {
	running   int
	lastStart time.Time // of those that run
	inDoubt   bool      // one has served in the round, on a node that may be lost, or has rebooted
}

func findCanaries(snap *store.Snapshot, svc *cluster.Service, r *Round) (s canaryState) {
	for t := range snap.TasksByService(svc.ID) {
		if !t.IsCanary() || t.RunningAt.IsZero() || !t.MatchesService(svc) {
			continue
		}

		hasServed := t.WantsToRun() || t.UpdatedAt.After(r.start())
		s.inDoubt = s.inDoubt || hasServed && (!r.Reported(t.NodeID) || t.FailedUnwatched() || t.WasInterrupted())
		if !t.WantsToRun() || t.Status.State != swarm.TaskStateRunning {
			continue
		}

		s.running++
		s.lastStart = order.Latest(s.lastStart, t.RunningAt)
	}
	return s
}

// hasDrawingEdge reports whether the service asks for a route, and some node is to serve it with an edge that draws.
func hasDrawingEdge(snap *store.Snapshot, svc *cluster.Service) bool {
	edge := snap.Edge()
	if edge == nil || !labels.WantEdge(svc.Spec.Labels) {
		return false
	}

	for n := range store.List[*cluster.Node](snap) {
		if edge.Spec.Selects(n) {
			return true
		}
	}
	return false
}
