package node

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httputil"
	"regexp"
	"strings"
	"time"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/once"
)

// apiPrefix is where a manager serves the Engine API to other managers over a link.
const apiPrefix = "/api"

// leaderWait is how long a change waits for a leader: an election takes a second, with a split vote three.
const leaderWait = 4 * time.Second

// leaderGlance is how long it waits where there has been no leader for longer than an election takes: one that is there
// again is heard every 0.2 s.
const leaderGlance = 300 * time.Millisecond

var apiVersion = regexp.MustCompile(`^/v[0-9]+\.[0-9]+`)

// changesSwarm says whether a request changes the swarm's records, which only the leader does, or asks for what only the
// leader knows.
func changesSwarm(r *http.Request) bool {
	if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/shoal/v1/services/") && strings.HasSuffix(r.URL.Path, "/autoscale") {
		return true
	}
	if r.Method != http.MethodPost && r.Method != http.MethodDelete && r.Method != http.MethodPut {
		return false
	}

	path := apiVersion.ReplaceAllString(r.URL.Path, "")
	for _, p := range []string{"/services/", "/nodes/", "/swarm/update", "/tasks/", "/secrets/", "/configs/", "/shoal/v1/services/", "/shoal/v1/secrets/", "/shoal/v1/configs/"} {
		if strings.HasPrefix(path, p) {
			return true
		}
	}

	return false
}

// forward passes changes of the swarm from a manager that follows to the one that leads. Everything else is answered
// here.
func (n *Node) forward(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m := n.manager()
		if m == nil || !changesSwarm(r) {
			serveStale(next, w, r)
			return
		}
		once.Serve(w, r, m.store.Index(), func(w http.ResponseWriter, r *http.Request) { m.change(next, w, r) })
	})
}

// change has the leader make a change, which may be this manager; next is the API of it.
func (m *manager) change(next http.Handler, w http.ResponseWriter, r *http.Request) {
	if err := m.mayChange(); err != nil {
		unavailable(w, err.Error())
		return
	}

	if !m.waitLeader(r.Context(), m.patience()) {
		unavailable(w, m.noLeader(r.Context()))
		return
	}

	if m.cons.IsLeader() {
		next.ServeHTTP(w, r)
		return
	}

	m.toItsAPI().ServeHTTP(w, r)
}

// toItsAPI passes requests to the leader's Engine API.
func (m *manager) toItsAPI() http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "leader"
			p.Out.URL.Path, p.Out.URL.RawPath = apiPrefix+p.In.URL.Path, ""
			p.Out.Host = "leader"
			once.SetHeader(p.Out)
		},
		Transport: leaderTransport{m},
		// Where half an answer came, nobody knows what the rest says.
		ModifyResponse: func(resp *http.Response) error {
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close() // it was read
			resp.Body = io.NopCloser(bytes.NewReader(body))
			return err
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) { unavailable(w, err.Error()) },
	}
}

// serveForwarded serves the Engine API to a manager that forwards a change. It is not forwarded again.
func (n *Node) serveForwarded(w http.ResponseWriter, r *http.Request) {
	p, ok := link.PeerFrom(r.Context())
	m := n.manager()
	if !ok || m == nil || !m.isManager(p) {
		http.Error(w, "only managers forward requests", http.StatusForbidden)
		return
	}

	r.URL.Path = strings.TrimPrefix(r.URL.Path, apiPrefix)
	if !changesSwarm(r) {
		http.Error(w, "only changes of the swarm are forwarded", http.StatusForbidden)
		return
	}

	if err := m.mayChange(); err != nil {
		unavailable(w, err.Error())
		return
	}

	n.api.ServeHTTP(w, once.AdoptHeader(r))
}

func unavailable(w http.ResponseWriter, text string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusServiceUnavailable)
	// The client is gone if this fails; there is nobody to tell.
	_ = json.NewEncoder(w).Encode(map[string]string{"message": text})
}

// patience is how long to wait for a leader: as long as an election may still be under way.
func (m *manager) patience() time.Duration {
	return max(leaderWait-m.cons.Leaderless(), leaderGlance)
}

// waitLeader waits until a leader is known.
func (m *manager) waitLeader(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, _, ok := m.cons.Leader(); ok {
			return true
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
}
