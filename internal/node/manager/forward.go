package manager

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httputil"
	"strings"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// apiPrefix is the path prefix of Engine API requests that followers forward to the leader.
const apiPrefix = "/api"

// ServeWrite serves a request whose route needs the leader: with local if this manager leads, otherwise by
// forwarding it. It retries across leader changes, and the write takes effect at most once.
func (m *Manager) ServeWrite(local http.Handler, w http.ResponseWriter, r *http.Request) {
	once.Serve(w, r, m.store.Index(), func(w http.ResponseWriter, r *http.Request) { m.serveWriteAttempt(local, w, r) })
}

func (m *Manager) serveWriteAttempt(local http.Handler, w http.ResponseWriter, r *http.Request) {
	if err := m.CheckWritable(); err != nil {
		rpc.RespondUnavailable(w, err.Error())
		return
	}

	if !m.WaitForLeader(r.Context(), m.leaderWaitTime()) {
		rpc.RespondUnavailable(w, m.noLeaderMessage(r.Context()))
		return
	}

	m.ensureEvents(r.Context())
	if m.raft.IsLeader() {
		m.serveAsLeader(local, w, r)
		return
	}

	if err := m.checkLeaderLevel(); err != nil {
		rpc.RespondUnavailable(w, err.Error())
		return
	}

	m.leaderProxy().ServeHTTP(w, r)
}

func (m *Manager) serveAsLeader(api http.Handler, w http.ResponseWriter, r *http.Request) {
	if err := m.migrator.open(r.Context()); err != nil {
		rpc.RespondUnavailable(w, err.Error())
		return
	}
	api.ServeHTTP(w, r)
}

// leaderProxy returns a proxy to the leader's Engine API.
func (m *Manager) leaderProxy() http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "leader"
			p.Out.URL.Path, p.Out.URL.RawPath = apiPrefix+p.In.URL.Path, ""
			p.Out.Host = "leader"
			once.SetHeader(p.Out)
			roles.SetHeader(p.Out)
		},
		Transport:      leaderTransport{m},
		ModifyResponse: readLeaderResponse,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			rpc.RespondUnavailable(w, err.Error())
		},
	}
}

// notASwarmWrite is how a leader refuses a write that it does not know.
const notASwarmWrite = "only swarm writes may be forwarded"

// readLeaderResponse buffers a response, so that a truncated one counts as an unknown outcome. It explains the refusal
// of a leader that is too old for the request.
func readLeaderResponse(resp *http.Response) error {
	body, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()

	text := string(bytes.TrimSpace(body))
	if resp.StatusCode == http.StatusForbidden && text == notASwarmWrite {
		resp.StatusCode = http.StatusNotImplemented
		resp.Header = http.Header{"Content-Type": {"application/json"}}
		body = []byte(`{"message":"the swarm's leader runs a version of Shoal that is too old for this: ` +
			`upgrade all managers first ('shoal node ls' shows their versions)"}`)
	}

	resp.Body = io.NopCloser(bytes.NewReader(body))
	return err
}

// handleForwarded serves a request that a follower forwarded. It is never forwarded again.
func (m *Manager) handleForwarded(w http.ResponseWriter, r *http.Request) {
	r.URL.Path = strings.TrimPrefix(r.URL.Path, apiPrefix)
	if !httpapi.NeedsOf(r).Leader {
		http.Error(w, notASwarmWrite, http.StatusForbidden)
		return
	}

	if err := m.CheckWritable(); err != nil {
		rpc.RespondUnavailable(w, err.Error())
		return
	}

	m.ensureEvents(r.Context())
	caller, _ := link.PeerFrom(r.Context())
	m.serveAsLeader(m.cfg.API, w, r.WithContext(control.WithCalledManager(r.Context(), caller.NodeID)))
}
