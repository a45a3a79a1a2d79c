package console

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/api/console/web"
)

// reportTimeout leaves time for ssh to give up on five dead managers.
const reportTimeout = 5 * time.Minute

//go:embed manage.html
var managePage string

// managementSite serves the page that creates, resizes and deletes swarms. The page is the client's own, and has an
// origin and a token of its own, so no script from a swarm's manager can spend the user's money. It only runs the
// client's commands, and never sees a cloud's credentials.
type managementSite struct {
	site         *site
	listContexts func() ([]Swarm, error)
	jobs         *jobRunner

	mu     sync.Mutex
	opened map[string]openedConsole // by context
}

// openedConsole is a swarm's console that the page has asked for.
type openedConsole struct {
	host string
	hub  *hub
	stop context.CancelFunc
}

// startManagementSite serves the page until ctx is done.
func startManagementSite(
	ctx context.Context, listContexts func() ([]Swarm, error), run runClient, port uint16,
) (*managementSite, error) {
	s, err := startSite(ctx, "", port)
	if err != nil {
		return nil, err
	}

	m := &managementSite{site: s, listContexts: listContexts, jobs: &jobRunner{run: run}}
	m.opened = map[string]openedConsole{}
	s.mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { servePage(w, managePage) })
	s.mux.Handle("GET /assets/style.css", web.Handler())
	s.mux.Handle("GET /assets/icon.svg", web.Handler())
	s.mux.HandleFunc("GET /api/report", m.serveReport)
	s.mux.HandleFunc("GET /api/state", m.serveState)
	s.mux.HandleFunc("POST /api/job", func(w http.ResponseWriter, r *http.Request) { m.startJob(ctx, w, r) })
	s.mux.HandleFunc("POST /api/link", func(w http.ResponseWriter, r *http.Request) { m.serveLink(ctx, w, r) })
	return m, nil
}

// serveState reads the contexts anew, since the commands change them.
func (m *managementSite) serveState(w http.ResponseWriter, _ *http.Request) {
	latest := m.jobs.describe() // first, so that the contexts are never older than a job that has ended
	swarms, err := m.listContexts()
	if err != nil {
		writeError(w, http.StatusInternalServerError, err.Error())
		return
	}

	writeJSON(w, http.StatusOK, struct {
		Swarms []Swarm
		Job    job
	}{swarms, latest})
}

// serveReport responds with what `shoal cloud ls` says about a context's swarm. It is not a job, so that a dead swarm
// delays neither the other swarms' reports nor a change.
func (m *managementSite) serveReport(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), reportTimeout)
	defer cancel()

	var output strings.Builder
	args := []string{"cloud", "ls", "--name=" + r.URL.Query().Get("context"), "--format={{json .}}"}
	err := m.jobs.run(ctx, args, &output)
	for line := range strings.Lines(output.String()) { // the other lines are progress and warnings
		if strings.HasPrefix(line, "{") && json.Valid([]byte(line)) {
			writeJSON(w, http.StatusOK, json.RawMessage(line))
			return
		}
	}

	fallback := fmt.Sprintf(`"shoal cloud ls" has printed no report: %v`, cmp.Or(ctx.Err(), err, io.EOF))
	writeJSON(w, http.StatusOK, struct{ Error string }{cmp.Or(strings.TrimSpace(output.String()), fallback)})
}

func (m *managementSite) startJob(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	var f form
	err := json.NewDecoder(io.LimitReader(r.Body, maxMessageSize)).Decode(&f)
	if err == nil {
		err = m.jobs.start(ctx, f)
	}

	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	m.serveState(w, r)
}

// serveLink responds with a new link to the console of a context.
func (m *managementSite) serveLink(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	h, err := m.open(ctx, r.URL.Query().Get("context"))
	if err != nil {
		writeError(w, http.StatusNotFound, err.Error())
		return
	}
	writeJSON(w, http.StatusOK, struct{ Link string }{h.newLink()})
}

// open starts a context's console, and does so again if the context has moved to another server.
func (m *managementSite) open(ctx context.Context, name string) (*hub, error) {
	swarms, err := m.listContexts()
	if err != nil {
		return nil, err
	}

	i := slices.IndexFunc(swarms, func(s Swarm) bool { return s.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("context %q does not exist", name)
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	earlier, isOpen := m.opened[name]
	if isOpen && earlier.host == swarms[i].Host {
		return earlier.hub, nil
	}
	if isOpen {
		earlier.stop()
	}

	ctx, stop := context.WithCancel(ctx)
	h, err := startHub(ctx, swarms[i:i+1], 0)
	if err != nil {
		stop()
		return nil, err
	}

	m.opened[name] = openedConsole{host: swarms[i].Host, hub: h, stop: stop}
	return h, nil
}
