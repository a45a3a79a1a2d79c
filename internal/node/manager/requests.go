package manager

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/history"
)

const (
	// maxLateRounds is how many rounds back the counts of an edge that was silent are filled in.
	maxLateRounds = int(history.MaxLateness / usage.Interval)
	// keptRounds is how many rounds of requests a manager has in memory.
	keptRounds = int(usage.ErrorWindow / usage.Interval)
	// A report may have usualVersions of each service, and spareVersions more of all together.
	usualVersions = 3
	spareVersions = 256
)

// versionPattern matches what an edge may report as a version.
var versionPattern = regexp.MustCompile(`^[0-9a-f]{0,16}$`)

// requestMeter turns the edges' growing counts into the requests of each round. Only collectUsage uses it.
type requestMeter struct {
	startedAt time.Time                   // in swarm time
	marks     map[string]history.EdgeMark // by node ID; nil until an edge reports
	// routed has the services with a route in the previous round, and the version of their canaries or "".
	routed map[string]string
}

// requestGrowth holds what edges have counted since their previous reports.
type requestGrowth struct {
	// all has it at once.
	all usage.RequestSums
	// spread has it by the round in which it presumably happened: this one first, then those that an edge has missed.
	spread []usage.RequestSums
}

// add adds what a tally has counted in the given number of rounds.
func (g *requestGrowth) add(t *usage.Tally, grown usage.Requests, rounds int) {
	if grown == (usage.Requests{}) {
		return
	}

	g.all.Add(t.ServiceID, t.Version, grown)
	for i := range min(rounds, maxLateRounds) {
		if i == len(g.spread) {
			g.spread = append(g.spread, usage.RequestSums{Span: usage.Interval})
		}
		g.spread[i].Add(t.ServiceID, t.Version, grown.Part(i, rounds))
	}
}

// measure returns what is new in the counts, by node ID, of the round that begins at start, and the nodes whose counts
// it could use.
func (rm *requestMeter) measure(start time.Time, edges map[string]*usage.EdgeCounts) (requestGrowth, map[string]bool) {
	g := requestGrowth{spread: make([]usage.RequestSums, 1)}
	counted := map[string]bool{}
	for id, counts := range edges {
		if rm.measureEdge(&g, start, id, counts) {
			counted[id] = true
			g.all.Span, g.spread[0].Span = usage.Interval, usage.Interval
		}
	}
	return g, counted
}

// measureEdge adds an edge's new counts to g. It reports false if it cannot tell which are new.
func (rm *requestMeter) measureEdge(g *requestGrowth, start time.Time, nodeID string, counts *usage.EdgeCounts) bool {
	old, known := rm.marks[nodeID]
	mark := history.EdgeMark{At: start, Tallies: map[uint64]usage.Requests{}}
	rm.marks[nodeID] = mark

	// Without a mark, what an edge counted before this manager started may be in the history already.
	watched := start.Add(usage.Interval).Sub(rm.startedAt)
	usable := known || !slices.ContainsFunc(counts.Tallies, func(t usage.Tally) bool { return t.Age > watched })

	for i := range counts.Tallies {
		t := &counts.Tallies[i]
		grown := t.Minus(old.Tallies[t.ID])
		mark.Tallies[t.ID] = old.Tallies[t.ID].Plus(grown)

		span := t.Age + usage.Interval - 1
		if known {
			span = min(span, start.Sub(old.At))
		}
		if usable {
			g.add(t, grown, max(1, int(span/usage.Interval)))
		}
	}

	return usable
}

// requestBoard holds the latest rounds of requests. It never goes through Raft.
type requestBoard struct {
	mu     sync.Mutex
	rounds map[int64]*usage.RequestSums // by their start, in Unix seconds
	latest time.Time                    // the start of the latest round
	// counted has the nodes whose edges' counts are in that round.
	counted map[string]bool
	partial bool
}

// add adds the round that begins at start, and the late parts of those before it.
func (b *requestBoard) add(start time.Time, spread []usage.RequestSums, counted map[string]bool, partial bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.rounds == nil {
		b.rounds = map[int64]*usage.RequestSums{}
	}
	b.latest, b.counted, b.partial = start, counted, partial

	for i, part := range spread[:min(len(spread), keptRounds)] {
		at := roundsBefore(start, i).Unix()
		if b.rounds[at] == nil {
			b.rounds[at] = &usage.RequestSums{}
		}
		b.rounds[at].Span = max(b.rounds[at].Span, part.Span)
		b.rounds[at].AddAll(part.Services)
	}

	oldest := roundsBefore(start, keptRounds-1).Unix()
	maps.DeleteFunc(b.rounds, func(at int64, _ *usage.RequestSums) bool { return at < oldest || at > start.Unix() })
}

func roundsBefore(start time.Time, n int) time.Time {
	return start.Add(-time.Duration(n) * usage.Interval)
}

// sum returns the requests of the latest rounds, as far back as the window goes.
func (b *requestBoard) sum(window time.Duration) usage.RequestSums {
	b.mu.Lock()
	defer b.mu.Unlock()

	sum := usage.RequestSums{Partial: b.partial}
	for i := range int(window / usage.Interval) {
		if round := b.rounds[roundsBefore(b.latest, i).Unix()]; round != nil {
			sum.Span += round.Span
			sum.AddAll(round.Services)
		}
	}
	return sum
}

// countedEdges returns the nodes whose edges' counts are in the latest round. The caller must not modify the result.
func (b *requestBoard) countedEdges() map[string]bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.counted
}

// RecentRequests returns what the edges have counted in the [usage.RecentWindow].
func (m *Manager) RecentRequests() usage.RequestSums { return m.usage.requests.sum(usage.RecentWindow) }

// edgeNodes returns the nodes that should serve the edge.
func edgeNodes(snap *store.Snapshot) (nodes []*cluster.Node) {
	edge := snap.Edge()
	if edge == nil {
		return nil
	}

	for n := range store.List[*cluster.Node](snap) {
		if edge.Spec.Selects(n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// restrictEdgeCounts drops the counts of a node that should have no edge, and those of unknown services.
func restrictEdgeCounts(r *usage.Report, snap *store.Snapshot, node *cluster.Node) {
	if edge := snap.Edge(); edge == nil || !edge.Spec.Selects(node) {
		r.Edge = nil
	}
	if r.Edge == nil {
		return
	}

	for i := range r.Edge.Tallies {
		t := &r.Edge.Tallies[i]
		t.Service, t.Stack = "", ""
	}
	r.Edge.Tallies = slices.DeleteFunc(r.Edge.Tallies, func(t usage.Tally) bool {
		_, exists := store.Get[*cluster.Service](snap, t.ServiceID)
		return !exists || !versionPattern.MatchString(t.Version)
	})
	foldSurplusVersions(r.Edge.Tallies, snap)
}

// foldSurplusVersions takes the version from the tallies that have too many, unless it is one of their service's
// templates. A manager keeps each version for many rounds, and a node can make them up. The requests still count.
func foldSurplusVersions(tallies usage.Tallies, snap *store.Snapshot) {
	versions, spare := map[string]int{}, spareVersions
	templates := map[string][]string{}
	for i := range tallies {
		t := &tallies[i]
		versions[t.ServiceID]++
		if versions[t.ServiceID] <= usualVersions {
			continue
		}
		if spare > 0 {
			spare--
			continue
		}

		if templates[t.ServiceID] == nil {
			templates[t.ServiceID] = listTemplateVersions(snap, t.ServiceID)
		}
		if !slices.Contains(templates[t.ServiceID], t.Version) {
			t.Version = ""
		}
	}
}

func listTemplateVersions(snap *store.Snapshot, serviceID string) (versions []string) {
	if s, ok := store.Get[*cluster.Service](snap, serviceID); ok {
		for _, template := range s.Templates() {
			versions = append(versions, cluster.TemplateVersion(template))
		}
	}
	return versions
}

// recordRequests adds what the edges have counted to the board and the history.
func (m *Manager) recordRequests(rm *requestMeter, start time.Time, reports map[string]*nodeReport) {
	snap := m.store.Snapshot()
	edges := map[string]*usage.EdgeCounts{}
	for id, r := range reports {
		if r.Edge != nil {
			edges[id] = r.Edge
		}
	}
	rm.keepMarks(snap, m.cfg.History, len(edges) > 0)

	growth, counted := rm.measure(start, edges)
	round := growth.all // each request is in exactly one round
	round.Partial = slices.ContainsFunc(edgeNodes(snap), func(n *cluster.Node) bool {
		return !counted[n.ID] && n.Status.State != swarm.NodeStateDown
	})

	m.usage.requests.add(start, growth.spread, counted, round.Partial)
	m.scoreCanaries(start, round, reports)
	rm.recordHistory(snap, m.cfg.History, start, growth.spread)
}

// awaitsEdges reports whether a manager that has just started has yet to hear from an edge. It should copy no history
// until then, because that report may repeat requests that it would copy.
func (rm *requestMeter) awaitsEdges(snap *store.Snapshot, now time.Time) bool {
	return snap.Edge() != nil && rm.marks == nil && now.Sub(rm.startedAt).Abs() < 3*usage.Interval
}

// keepMarks takes up the marks of the manager's previous run once they are needed, and drops those of removed nodes.
func (rm *requestMeter) keepMarks(snap *store.Snapshot, h *history.Store, needed bool) {
	if rm.marks == nil && needed {
		rm.marks = map[string]history.EdgeMark{}
		maps.Copy(rm.marks, h.TakeMarks())
	}

	maps.DeleteFunc(rm.marks, func(nodeID string, _ history.EdgeMark) bool {
		_, exists := store.Get[*cluster.Node](snap, nodeID)
		return !exists
	})
}

// recordHistory gives each service with a route a row for each round that an edge has told of, and removes the rows of
// the services that are gone.
func (rm *requestMeter) recordHistory(
	snap *store.Snapshot,
	h *history.Store,
	start time.Time,
	spread []usage.RequestSums,
) {
	previous := rm.routed
	for id := range previous {
		if _, exists := store.Get[*cluster.Service](snap, id); !exists {
			h.RemoveRequests(id)
		}
	}

	rm.routed = map[string]string{}
	services := routedServices(snap)
	for _, s := range services {
		rm.routed[s.ID] = ""
		if s.InCanaryPhase() {
			rm.routed[s.ID] = cluster.TemplateVersion(&s.Spec.TaskTemplate)
		}
	}

	for i, round := range slices.Backward(spread) {
		if round.Span == 0 {
			continue
		}

		rows := make([]history.ServiceRequests, len(services))
		for j, s := range services {
			versions := round.Services[s.ID]
			rows[j] = history.ServiceRequests{Subject: serviceSubject(s), All: versions.Sum()}
			if canary := cmp.Or(rm.routed[s.ID], previous[s.ID]); canary != "" { // a trial's last round counts too
				rows[j].Canaries = new(versions[canary])
			}
		}
		h.AddRequests(roundsBefore(start, i), rows)
	}
}

// routedServices returns the services whose requests the edge counts.
func routedServices(snap *store.Snapshot) (services []*cluster.Service) {
	if snap.Edge() == nil {
		return nil
	}

	for s := range store.List[*cluster.Service](snap) {
		if labels.WantEdge(s.Spec.Labels) {
			services = append(services, s)
		}
	}
	return services
}
