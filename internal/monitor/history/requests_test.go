package history

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

func responses(good, bad uint64, latency time.Duration) []ServiceRequests {
	r := usage.Requests{Statuses: [5]uint64{1: good, 4: bad}}
	r.Latency[usage.BucketOf(latency)] = good + bad
	return []ServiceRequests{{Subject: usage.Subject{ID: "web", Name: "web"}, All: r}}
}

// wantValues checks the measures of a query, from the epoch on.
func wantValues(t *testing.T, st *Store, q usage.Query, want string) {
	t.Helper()
	q.Since = at(0)
	all, err := st.Query(t.Context(), q)
	var got []string
	for _, s := range all {
		got = append(got, fmt.Sprint(s.Name, " ", s.Values))
	}

	slices.Sort(got)
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func ofServices(now int64, measures ...string) usage.Query {
	return usage.Query{Of: usage.Services, Now: at(now), Measures: measures}
}

func TestRequestsAddUpInEveryRing(t *testing.T) {
	dir := t.TempDir()
	st := open(t, dir, 1<<30)
	st.AddRequests(at(0), responses(90, 0, time.Millisecond))
	st.AddRequests(at(10), responses(0, 0, 0))
	st.AddRequests(at(30), responses(0, 10, time.Second))
	wantValues(t, st, ofServices(40, "requests", "error_share"),
		"web map[error_share:[0 NaN NaN 1] requests:[9 0 NaN 1]]")

	// A mean of the intervals' shares or percentiles would give other values.
	const coarse = "web map[error_share:[0.1] p95:[0.768] requests:[3.3333333]]"
	for _, now := range []int64{2 * hour, 3 * day} {
		q := ofServices(now, "requests", "error_share", "p95")
		q.Points = 1
		wantValues(t, st, q, coarse)
	}

	// Late counts lengthen the time only where there was no row, also after a restart.
	st.Close()
	st = open(t, dir, 1<<30)
	st.AddRequests(at(10), responses(50, 0, 0))
	st.AddRequests(at(20), responses(50, 0, 0))
	st.AddRequests(at(20), responses(40, 0, 0))
	wantValues(t, st, ofServices(40, "requests"), "web map[requests:[9 5 9 1]]")
	q := ofServices(2*hour, "requests")
	q.Points = 1
	wantValues(t, st, q, "web map[requests:[6]]")
}

func TestRequestsJoinTheirService(t *testing.T) {
	st := open(t, t.TempDir(), 1<<30)
	st.Add(usage.Services, at(0), measured(1, "db"))
	st.AddRequests(at(0), responses(0, 10, 0))
	wantValues(t, st, ofServices(10, "cpu"), "db map[cpu:[1]]")
	wantValues(t, st, ofServices(10, "requests"), "web map[requests:[1]]")
	wantValues(t, st, ofServices(10, "cpu", "requests"),
		"db map[cpu:[1] requests:[NaN]] web map[cpu:[NaN] requests:[1]]")

	st.Add(usage.Services, at(0), measured(2, "web"))
	all, err := st.Query(t.Context(), usage.Query{Of: usage.Services, Name: "web", Now: at(10)})
	must(t, err)
	if len(all) != 1 || all[0].Summary[usage.CPU] != 2 || all[0].Summary[usage.ErrorShare] != 1 ||
		len(all[0].Values) != len(usage.Services.AllMeasures()) {
		t.Errorf("all measures of web: %+v", all)
	}
}

func TestRequestsAreCopiedOnceAndRemoved(t *testing.T) {
	dir := t.TempDir()
	from, to := open(t, t.TempDir(), 1<<30), open(t, dir, 1<<30)
	withCanaries := responses(30, 0, 0)
	withCanaries[0].Canaries = &responses(10, 0, 0)[0].All
	from.AddRequests(at(0), withCanaries)
	from.AddRequests(at(10), responses(20, 0, 0))
	to.AddRequests(at(10), responses(20, 0, 0))

	for range 2 {
		var export bytes.Buffer
		must(t, from.Export(&export, at(0), at(20)))
		must(t, to.Import(&export))
	}
	wantValues(t, to, ofServices(20, "requests"), "web map[requests:[3 2]]")
	wantValues(t, to, usage.Query{Of: usage.Canaries, Now: at(20), Measures: []string{"requests"}},
		"web map[requests:[1 NaN]]")
	wantFiles(t, dir, "canaries/web requests/web")

	to.RemoveRequests("web")
	wantFiles(t, dir, "")
	if to.size != 0 || to.reserved != 0 || to.active != 0 {
		t.Errorf("size %d, reserved %d, active %d; want none", to.size, to.reserved, to.active)
	}
}

func TestMarksAreTakenOnce(t *testing.T) {
	dir := t.TempDir()
	open(t, dir, 1<<30).SaveMarks(map[string]EdgeMark{"n": {Tallies: map[uint64]usage.Requests{1 << 63: {Failed: 7}}}})

	for _, want := range []uint64{7, 0} {
		if got := open(t, dir, 1<<30).TakeMarks()["n"].Tallies[1<<63].Failed; got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}
