package manager

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/history"
)

var firstRound = time.Unix(1_800_000_000, 0)

func newTestMeter() *requestMeter {
	return &requestMeter{startedAt: firstRound, marks: map[string]history.EdgeMark{}}
}

func goodTally(id uint64, age time.Duration, n uint64) usage.Tally {
	return usage.Tally{ID: id, Age: age, ServiceID: "s", Requests: usage.Requests{Statuses: [5]uint64{1: n}}}
}

func totalOf(sums usage.RequestSums) uint64 { return new(sums.Services["s"].Sum()).Total() }

// Reports are lost and repeated, and edges start from 0 once all their counts have been reported.
func TestEachRequestCountsOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type edge struct {
			tally    usage.Tally
			reported *usage.EdgeCounts
		}
		edges := map[string]*edge{"a": {tally: goodTally(1, 0, 0)}, "b": {tally: goodTally(2, 0, 0)}}

		var board requestBoard
		var sent, seen uint64
		meter := newTestMeter()
		for i := range keptRounds {
			reports := map[string]*usage.EdgeCounts{}
			for _, id := range []string{"a", "b"} {
				e, n := edges[id], rapid.Uint64Max(100).Draw(t, "requests")
				sent += n
				e.tally.Statuses[1] += n
				e.tally.Age += usage.Interval

				event := rapid.SampledFrom([]string{"report", "lose", "repeat", "reset"}).Draw(t, "event")
				if i == keptRounds-1 || event == "report" || event == "reset" {
					e.reported = &usage.EdgeCounts{Tallies: []usage.Tally{e.tally}}
				} else if event == "lose" || e.reported == nil {
					continue
				}

				reports[id] = e.reported
				if event == "reset" {
					e.tally = goodTally(e.tally.ID+2, 0, 0)
				}
			}

			start := roundsBefore(firstRound, -i)
			growth, counted := meter.measure(start, reports)
			board.add(start, growth.spread, counted, false)
			seen += totalOf(growth.all)
		}

		if kept := totalOf(board.sum(usage.ErrorWindow)); seen != sent || kept != sent {
			t.Fatalf("%d sent, %d in the rounds, %d on the board", sent, seen, kept)
		}
	})
}

func TestSilenceIsNotZero(t *testing.T) {
	var board requestBoard
	meter := newTestMeter()
	round := func(i int, tallies []usage.Tally, wantSpan time.Duration, want uint64) {
		t.Helper()
		reports := map[string]*usage.EdgeCounts{}
		if tallies != nil {
			reports["a"] = &usage.EdgeCounts{Tallies: tallies}
		}

		start := roundsBefore(firstRound, -i)
		growth, counted := meter.measure(start, reports)
		board.add(start, growth.spread, counted, false)
		if sum := board.sum(usage.RecentWindow); sum.Span != wantSpan || totalOf(sum) != want {
			t.Errorf("round %d: got %d in %s, want %d in %s", i, totalOf(sum), sum.Span, want, wantSpan)
		}
	}

	round(0, nil, 0, 0)
	round(1, []usage.Tally{goodTally(1, time.Hour, 1000)}, 0, 0) // an earlier manager may have these
	round(2, []usage.Tally{goodTally(1, time.Hour, 1010)}, 10*time.Second, 10)
	round(11, nil, 0, 0)
	round(12, []usage.Tally{goodTally(1, time.Hour, 1110)}, time.Minute, 60) // spread over the gap
}

// newEdgeRecords returns records with the service "s", and an edge on the node "edge".
func newEdgeRecords(t *testing.T) *store.Snapshot {
	t.Helper()
	svc, edge := &cluster.Service{}, &cluster.Edge{ID: cluster.SingletonID, Enabled: true}
	svc.ID, svc.Spec.Name = "s", "web"
	edge.Spec.Constraints = []string{"node.id==edge"}

	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(svc))
		tx.Write(store.Create(edge))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	return s.Snapshot()
}

func TestOnlyEdgesReportRequests(t *testing.T) {
	snap := newEdgeRecords(t)
	for id, want := range map[string]int{"edge": 1, "worker": -1} {
		node := &cluster.Node{Level: cluster.Level}
		node.ID = id
		r := usage.Report{Edge: &usage.EdgeCounts{Tallies: []usage.Tally{
			{ServiceID: "s", Version: "3f9a1c"}, {ServiceID: "s", Version: "\x1b[2J"}, {ServiceID: "unknown"},
		}}}
		restrictReport(&r, snap, node, time.Now())

		got := -1
		if r.Edge != nil {
			got = len(r.Edge.Tallies)
		}
		if got != want {
			t.Errorf("%s: got %+v, want %d tallies", id, r.Edge, want)
		}
	}
}

func TestAReportCannotFillAManager(t *testing.T) {
	snap := newEdgeRecords(t)
	svc, _ := store.Get[*cluster.Service](snap, "s")
	current := cluster.TemplateVersion(&svc.Spec.TaskTemplate)

	var list strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&list, `{"ServiceID":"s","Version":"%x","Failed":1},`, i)
	}
	fmt.Fprintf(&list, `{"ServiceID":"s","Version":%q,"Failed":1}%s`, current, strings.Repeat(",{}", usage.MaxTallies))

	var r usage.Report
	if err := json.Unmarshal([]byte(`{"Edge":{"Tallies":[`+list.String()+`]}}`), &r); err != nil {
		t.Fatal(err)
	}
	if got := len(r.Edge.Tallies); got != usage.MaxTallies {
		t.Errorf("got %d tallies, want %d", got, usage.MaxTallies)
	}

	node := &cluster.Node{Level: cluster.Level}
	node.ID = "edge"
	restrictReport(&r, snap, node, time.Now())

	var sums usage.RequestSums
	for _, tally := range r.Edge.Tallies {
		sums.Add(tally.ServiceID, tally.Version, tally.Requests)
	}
	got, want := sums.Services["s"], usualVersions+spareVersions+2
	if len(got) != want || got.Sum().Failed != 1001 || got[current].Failed != 1 {
		t.Errorf("got %d versions with %d counts, %d of them the current one's; want %d, 1001 and 1",
			len(got), got.Sum().Failed, got[current].Failed, want)
	}
}
