package node

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/manager"
)

// forwardWrites sends a manager's requests to the leader if their route needs it. It serves all others with next.
func (n *localNode) forwardWrites(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m, needs := n.manager(), httpapi.NeedsOf(r)
		switch {
		case m != nil && needs.Leader:
			m.ServeWrite(next, w, r)
		case m != nil && needs.ReadOnly && acceptsStale(r):
			allowStaleReads(m, next, w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// swarmResources begins the paths that Docker refuses without a quorum.
var swarmResources = []string{"swarm", "nodes", "services", "tasks", "secrets", "configs"}

// acceptsStale reports whether a read may get the last known state. Only Shoal's client shows the warning that comes
// with it. Docker's would list a dead service as running, and exit with 0.
func acceptsStale(r *http.Request) bool {
	resource, _, _ := strings.Cut(strings.TrimPrefix(httpapi.WithoutVersion(r.URL.Path), "/"), "/")
	return shoalapi.IsOwnClient(r.UserAgent()) || !slices.Contains(swarmResources, resource)
}

// allowStaleReads serves a request, letting reads fall back to the local replica while there is no leader.
func allowStaleReads(m *manager.Manager, next http.Handler, w http.ResponseWriter, r *http.Request) {
	var stale atomic.Bool
	r = r.WithContext(control.AllowStale(r.Context(), &stale))
	next.ServeHTTP(&staleWriter{ResponseWriter: w, manager: m, stale: &stale}, r)
}

// staleWriter adds [shoalapi.HeaderStale] if stale is set before the response starts.
type staleWriter struct {
	http.ResponseWriter
	manager *manager.Manager
	stale   *atomic.Bool
	started bool
}

func (w *staleWriter) addHeader() {
	if !w.started && w.stale.Load() {
		w.Header().Set(shoalapi.HeaderStale, w.manager.DescribeStaleRead())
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
