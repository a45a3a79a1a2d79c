package node

import (
	"net/http"
	"strings"
	"sync/atomic"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/manager"
)

// forwardWrites sends a manager's swarm writes to the leader. It serves all other requests with next.
func (n *localNode) forwardWrites(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m := n.manager()
		if m == nil || !manager.NeedsLeader(r) {
			allowStaleReads(next, w, r)
			return
		}

		m.ServeWrite(next, w, r)
	})
}

// allowStaleReads serves a request, letting reads fall back to the local replica while there is no leader.
func allowStaleReads(next http.Handler, w http.ResponseWriter, r *http.Request) {
	isBackup := strings.HasSuffix(r.URL.Path, shoalapi.PathSwarmBackup)
	if r.Method != http.MethodGet && r.Method != http.MethodHead && !isBackup {
		next.ServeHTTP(w, r)
		return
	}

	var stale atomic.Bool
	r = r.WithContext(control.AllowStale(r.Context(), &stale))
	next.ServeHTTP(&staleWriter{ResponseWriter: w, stale: &stale}, r)
}

// staleWriter adds [shoalapi.HeaderStale] if stale is set before the response starts.
type staleWriter struct {
	http.ResponseWriter
	stale   *atomic.Bool
	started bool
}

func (w *staleWriter) addHeader() {
	if !w.started && w.stale.Load() {
		const warning = "the swarm has no leader: served from this manager's replica, which may be stale"
		w.Header().Set(shoalapi.HeaderStale, warning)
	}
	w.started = true
}

func (w *staleWriter) WriteHeader(status int) {
	w.addHeader()
	w.ResponseWriter.WriteHeader(status)
}

func (w *staleWriter) Write(p []byte) (int, error) {
	w.addHeader()
	return w.ResponseWriter.Write(p)
}

// Unwrap lets streams flush and set deadlines.
func (w *staleWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
