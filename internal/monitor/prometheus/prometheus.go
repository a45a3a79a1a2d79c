// Package prometheus serves a node's metrics to Prometheus. It decides which metrics there are and what they are
// called. Values are read for each scrape, so nothing runs between scrapes.
package prometheus

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/net/netutil"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	collectTimeout = 5 * time.Second // half of Prometheus's default timeout
	requestTimeout = 30 * time.Second
	maxScrapes     = 4 // at a time
	maxConnections = 256
	maxHeaderSize  = 16 << 10
)

// Source provides the current values. Its methods are called concurrently.
type Source interface {
	Node() usage.Counters
	// Allocated returns how many bytes the daemon has allocated since its start.
	Allocated() float64
	Tasks(ctx context.Context) []usage.TaskSample
	// Requests returns the counts of the node's edge, or nil.
	Requests(ctx context.Context) *usage.EdgeCounts
	// Swarm returns all services with their status, and all nodes. It returns nothing unless this node is the leader,
	// so that sums over the nodes are right.
	Swarm(ctx context.Context) ([]swarm.Service, []swarm.Node)
	// Verdicts returns the verdict on each service, likewise only on the leader.
	Verdicts(ctx context.Context) []shoalapi.Verdict
	// Alerts returns the open alerts, likewise only on the leader.
	Alerts(ctx context.Context) []cluster.AlertStatus
}

// Handler serves GET /metrics. If token is not empty, requests must have it as their bearer token.
func Handler(src Source, version, token string) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(newCollector(src, version))
	metrics := promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})

	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if token != "" && !hasToken(r, token) {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "send the text of this node's metrics-token-file as a bearer token", http.StatusUnauthorized)
			return
		}
		metrics.ServeHTTP(w, r)
	})

	return mux
}

func hasToken(r *http.Request, token string) bool {
	scheme, given, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer") && subtle.ConstantTimeCompare([]byte(given), []byte(token)) == 1
}

// Serve serves h until ctx is done, over TLS unless config is nil. Its limits suit a port that strangers can reach.
func Serve(ctx context.Context, l net.Listener, config *tls.Config, h http.Handler, log *slog.Logger) error {
	l = netutil.LimitListener(l, maxConnections)
	if config != nil {
		l = tls.NewListener(l, config)
	}

	s := &http.Server{
		Handler:        h,
		ReadTimeout:    requestTimeout,
		WriteTimeout:   requestTimeout,
		MaxHeaderBytes: maxHeaderSize,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()

	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
