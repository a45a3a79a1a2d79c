package web_test

import (
	"encoding/json"
	"hash/crc32"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/web"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
)

// now is the time on the fake server's clock, which stands still.
var now = time.Date(2026, 12, 18, 9, 15, 0, 0, time.UTC)

// state holds the responses of a fake server.
type state struct {
	views   map[string]any // by their name or its first part; one that is absent never loads
	errors  map[string]wire.Error
	logs    []logquery.Line // newest first
	missing []logquery.Missing
	swarms  []wire.SwarmCard
	preview wire.Preview
	refusal *wire.Error // for all requests

	stalled     bool // actions wait
	actionError string

	applied    []wire.Input
	logQueries []string
}

func (s *state) view(name string) any {
	if view, ok := s.views[name]; ok {
		return view
	}

	kind, _, _ := strings.Cut(name, "/")
	return s.views[kind]
}

// fakeServer puts the page into states that are slow or hard to bring about in a swarm. The lab tests the real server.
type fakeServer struct {
	url      string
	requests atomic.Int32 // in progress

	mu      sync.Mutex
	state   state
	changed chan struct{}
}

func serve(t *testing.T, initial state) *fakeServer {
	s := &fakeServer{state: initial, changed: make(chan struct{})}
	mux := http.NewServeMux()
	mux.Handle("/", web.Handler())
	mux.HandleFunc("/api/stream", s.serveStream)
	mux.HandleFunc("/api/views/{name...}", func(w http.ResponseWriter, r *http.Request) {
		send(w, new(s.current()).view(r.PathValue("name")))
	})
	mux.HandleFunc("/api/metrics", s.serveMetrics)
	mux.HandleFunc("/api/disk/{node}", serveDisk)
	mux.HandleFunc("/api/files/{volume}", serveFileListing)
	mux.HandleFunc("/api/files/{volume}/content", func(w http.ResponseWriter, _ *http.Request) {
		send(w, "<b>a text</b>")
	})
	mux.HandleFunc("/api/logs", s.serveLogs)
	mux.HandleFunc("/api/actions/{name}", s.serveAction)
	mux.HandleFunc("/api/actions/{name}/preview", func(w http.ResponseWriter, _ *http.Request) {
		send(w, s.current().preview)
	})
	mux.HandleFunc("/api/swarms", func(w http.ResponseWriter, _ *http.Request) { send(w, s.current().swarms...) })

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		defer s.requests.Add(-1)

		if refusal := s.current().refusal; refusal != nil && strings.HasPrefix(r.URL.Path, "/api/") {
			w.WriteHeader(refusal.Status)
			send(w, refusal)
			return
		}

		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close) // after the tab has closed, which ends the streams
	s.url = server.URL + "/"
	return s
}

func (s *fakeServer) watch() (state, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state, s.changed
}

func (s *fakeServer) current() state {
	st, _ := s.watch()
	return st
}

func (s *fakeServer) update(change func(*state)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.state.views = maps.Clone(s.state.views)
	change(&s.state)
	close(s.changed)
	s.changed = make(chan struct{})
}

func send[T any](w http.ResponseWriter, messages ...T) {
	for _, m := range messages {
		json.NewEncoder(w).Encode(m)
	}
	http.NewResponseController(w).Flush()
}

func (s *fakeServer) serveStream(w http.ResponseWriter, r *http.Request) {
	for st, changed := s.watch(); st.refusal == nil; st, changed = s.watch() {
		frame := wire.Frame{Now: now, Views: map[string]json.RawMessage{}, Errors: st.errors}
		for _, name := range r.URL.Query()["view"] {
			if view := st.view(name); view != nil {
				frame.Views[name], _ = json.Marshal(view)
			}
		}
		send(w, frame)

		select {
		case <-changed:
		case <-time.After(10 * time.Second):
		case <-r.Context().Done():
			return
		}
	}
}

func (s *fakeServer) serveAction(w http.ResponseWriter, r *http.Request) {
	var in wire.Input
	decoder := json.NewDecoder(r.Body)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&in); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		send(w, wire.Error{Message: err.Error()})
		return
	}

	for st, changed := s.watch(); st.stalled; st, changed = s.watch() {
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
	if message := s.current().actionError; message != "" {
		w.WriteHeader(http.StatusServiceUnavailable)
		send(w, wire.Error{Message: message})
		return
	}

	if preview := s.current().preview; r.PathValue("name") != "promote" &&
		in.Basis != "" && in.Basis != preview.Basis {
		w.WriteHeader(http.StatusConflict)
		send(w, wire.Error{Preview: &preview})
		return
	}

	s.update(func(st *state) { st.applied = append(st.applied, in) })
	send(w, wire.Outcome{Message: "Applied " + r.PathValue("name")})
}

func (s *fakeServer) serveLogs(w http.ResponseWriter, r *http.Request) {
	s.update(func(st *state) { st.logQueries = append(st.logQueries, r.FormValue("query")) })
	st := s.current()

	var before logquery.Cursor
	before.UnmarshalText([]byte(r.FormValue("before")))
	var older, page logquery.Page
	for _, line := range st.logs {
		if before.IsZero() || line.Cursor().Compare(before) < 0 {
			older.Lines = append(older.Lines, line)
		}
	}

	limit, _ := strconv.Atoi(r.FormValue("limit"))
	page.Merge(older, limit)
	send(w, page.Lines...)
	send(w, logquery.Summary{Before: page.Before, Missing: st.missing})
	if r.FormValue("follow") != "" {
		<-r.Context().Done()
	}
}

func (s *fakeServer) serveMetrics(w http.ResponseWriter, r *http.Request) {
	views := s.current().views
	overview, _ := views["overview"].(wire.Overview)
	service, _ := views["service"].(wire.Service)
	points, _ := strconv.Atoi(r.FormValue("points"))
	result := usage.Result{Start: now.Add(-time.Hour), End: now, Step: int64(3600 / points)}
	add := func(id string, scale float64) {
		result.Series = append(result.Series, inventSeries(id, scale, points, r.FormValue("measure")))
	}

	switch {
	case r.FormValue("name") == "":
		for id := range overview.Services {
			add(id, 1)
		}
	case points == 1:
		for id := range service.Tasks {
			add(id, 0.33)
		}
	case len(service.Tasks) > 0 && r.FormValue("of") == "canaries":
		add("canaries", 0.25)
		for _, values := range result.Series[0].Values {
			copy(values, slices.Repeat([]usage.Value{usage.Unknown()}, points-4))
		}
	case len(service.Tasks) > 0:
		add(r.FormValue("name"), 1)
		result.Kills = []usage.Kill{{Subject: usage.Subject{Name: service.Name + ".3"}, At: ago(13)}}
	}

	send(w, result)
}

// inventSeries returns values that wander, the same for each ID.
func inventSeries(id string, scale float64, points int, measures string) usage.Series {
	typical := map[usage.Measure]float64{
		usage.CPU: 0.5, usage.Memory: 9e8, usage.Received: 3e5, usage.Sent: 12e5, usage.Read: 2e4, usage.Written: 7e4,
		usage.RequestRate: 40, usage.ErrorShare: 0.002, usage.P50: 0.012, usage.P95: 0.048,
	}
	random := rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(id))), 0))
	series := usage.Series{Subject: usage.Subject{ID: id, Name: id}, Values: map[string][]usage.Value{}}

	var all usage.Accumulator
	var drift usage.Row
	for range points {
		var row usage.Row
		for m := range row {
			drift[m] = 0.93*drift[m] + usage.Value(random.NormFloat64()*0.09)
			row[m] = usage.Value(scale * typical[usage.Measure(m)] * math.Exp(float64(drift[m])))
		}
		row[usage.CPUPeak], row[usage.MemoryPeak] = 1.25*row[usage.CPU], 1.05*row[usage.Memory]
		row[usage.TaskCPUPeak], row[usage.TaskMemoryPeak] = 0.45*row[usage.CPU], 0.37*row[usage.Memory]

		all.Add(&row, 1)
		for name := range strings.SplitSeq(measures, ",") {
			m, _ := usage.Services.ParseMeasure(name)
			series.Values[name] = append(series.Values[name], row[m])
		}
	}

	series.Summary = all.Mean()
	for _, m := range usage.RequestMeasures() {
		series.Summary[m] = usage.Value(scale * typical[m])
	}
	return series
}
