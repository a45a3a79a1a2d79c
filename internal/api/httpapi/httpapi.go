// Package httpapi serves the Docker Engine API, unversioned and as /v1.24 to /v1.57, with the types of
// github.com/moby/moby/api.
//
// It parses requests and writes responses: routes, API versions (package compat), limits, status codes and errors for
// malformed input. It holds no policy and no persistent state. The backends declared in backend.go, one interface per
// resource, do the work. Engine API routes that Shoal lacks respond with 501 and an explanation (unsupported.go),
// never with an empty success.
//
// An operation that has begun ends without its client (outlive.go), unless its route says otherwise.
//
// Each route declares what it needs (route.go), such as the leader, and the daemon asks [NeedsOf]. Package shoalapi
// has the paths and messages of the routes that Shoal adds.
package httpapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"shoal.dev/shoal/internal/api/httpapi/compat"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
)

// Request limits. Docker has none; these are far above what real clients need.
const (
	// maxJSONSize limits a JSON body, in bytes; larger ones get status 413. A service spec takes a few KiB. The
	// largest payload is a config, with 1 MB before base64 encoding.
	maxJSONSize = 4 << 20
	// maxDrainSize is how many bytes of an oversized body are drained before it is rejected.
	maxDrainSize = 16 * maxJSONSize
	// requestTimeout is the default timeout of a route. Long-running routes (logs, events, wait, pull, load, stop,
	// restart) have none.
	requestTimeout = time.Minute
	// membershipTimeout applies to membership changes such as join and leave, which contact other nodes.
	membershipTimeout = 3 * time.Minute
)

// Config holds the backends of the API. The routes of a nil backend respond with 501.
type Config struct {
	Containers  Containers
	Images      engine.Images
	Volumes     engine.Volumes
	Folders     engine.Folders
	Disk        engine.Disk
	Events      Events
	Usage       Usage
	Builder     engine.Builder
	Host        Host
	Swarm       Swarm
	Control     Control
	Maintenance Maintenance
	Jobs        Jobs
	OneOff      OneOff
	Metrics     Metrics
	Scheduler   Scheduler
	TaskLogs    TaskLogs
	LogSearch   LogSearch
	Networks    Networks
	Alerts      Alerts
	DryRuns     DryRuns
	Doctor      Doctor
	DiskReport  DiskReporter
	Power       Power
	Edge        Edge
	Keeper      VolumeKeeper
	Homes       SwarmVolumes
	Backups     Backups
	Disasters   Disasters
	Upgrades    Upgrades
	DNS         DNS
	Follows     Follows
	FollowLogs  FollowLogs
	Team        Team
	SwarmImages SwarmImages
	Logins      Logins
	Policies    Policies
	Stacks      Stacks
	Log         *slog.Logger // nil discards
	Version     string       // Shoal's version, such as "0.1.0"
	// Stopping is closed when the daemon stops. That cancels the operations that outlive their clients.
	Stopping <-chan struct{}
}

// New returns the API handler. It is safe for concurrent use.
func New(c Config) http.Handler {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}

	if c.Version == "" {
		c.Version = "dev"
	}

	a := &api{Config: c}
	a.router = newRouter(a.routes())
	return a
}

// api is the handler that [New] returns. Its methods serve the routes.
type api struct {
	Config
	router    *router
	summaries summaryCache
	builds    buildTracker
}

func (a *api) routes() []route {
	var all []route
	all = append(all, a.systemRoutes()...)
	all = append(all, a.containerRoutes()...)
	all = append(all, a.execRoutes()...)
	all = append(all, a.attachRoutes()...)
	all = append(all, a.archiveRoutes()...)
	all = append(all, a.commitRoutes()...)
	all = append(all, a.imageRoutes()...)
	all = append(all, a.buildRoutes()...)
	all = append(all, a.volumeRoutes()...)

	all = append(all, a.swarmVolumeRoutes()...)
	all = append(all, a.swarmImageRoutes()...)
	all = append(all, a.registryLoginRoutes()...)
	all = append(all, a.policyRoutes()...)
	all = append(all, a.previewRoutes()...)
	all = append(all, a.stackRoutes()...)
	all = append(all, a.folderRoutes()...)
	all = append(all, a.sleepRoutes()...)
	all = append(all, a.variableRoutes()...)
	all = append(all, a.upgradeRoutes()...)
	all = append(all, a.swarmRoutes()...)
	all = append(all, a.maintenanceRoutes()...)
	all = append(all, a.dryRunRoutes()...)
	all = append(all, a.doctorRoutes()...)
	all = append(all, a.powerRoutes()...)
	all = append(all, a.keeperRoutes()...)
	all = append(all, a.backupRoutes()...)
	all = append(all, a.disasterRoutes()...)
	all = append(all, a.keyRotationRoutes()...)
	all = append(all, a.nodeRoutes()...)
	all = append(all, a.serviceRoutes()...)
	all = append(all, a.jobRoutes()...)
	all = append(all, a.oneOffRoutes()...)
	all = append(all, a.metricsRoutes()...)
	all = append(all, a.logSearchRoutes()...)
	all = append(all, a.schedulerRoutes()...)

	all = append(all, a.alertRoutes()...)
	all = append(all, a.edgeRoutes()...)
	all = append(all, a.dnsRoutes()...)
	all = append(all, a.followRoutes()...)
	all = append(all, a.teamRoutes()...)
	all = append(all, a.joinTokenRoutes()...)
	all = append(all, a.taskRoutes()...)
	all = append(all, a.networkRoutes()...)
	all = append(all, a.secretRoutes()...)
	all = append(all, a.configRoutes()...)
	return append(all, unsupportedRoutes()...)
}

func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rw := &statusWriter{ResponseWriter: w}
	start := time.Now()
	defer func() {
		if p := recover(); p != nil {
			if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
				panic(p)
			}

			a.Log.Error("request panicked",
				"method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			if rw.status != 0 {
				panic(http.ErrAbortHandler) // abort, so that the client sees the response is incomplete
			}

			writeError(rw, r, http.StatusInternalServerError, "internal server error")
		}

		a.Log.Debug("request", "method", r.Method, "path", r.URL.Path, "status", rw.status, "took", time.Since(start))
	}()

	h := w.Header()
	h.Set("Server", fmt.Sprintf("Shoal/%s (%s)", a.Version, runtime.GOOS))
	h.Set("Api-Version", compat.Newest.String())
	h.Set("Ostype", runtime.GOOS)
	h.Set("Docker-Experimental", "false")

	if r.Method == http.MethodOptions {
		rw.WriteHeader(http.StatusOK) // for any path, as in Docker
		return
	}

	version, path := splitVersion(r.URL.Path)
	rt, param := a.router.match(r.Method, path)
	if rt == nil {
		writeError(rw, r, http.StatusNotFound, "page not found") // also for a wrong method, as in Docker
		return
	}

	if rt.outlivesClient {
		ctx, cancel := a.outliveClient(r.Context())
		defer cancel()
		r = r.WithContext(ctx)
	}

	c := &call{
		Request:   r,
		w:         rw,
		route:     rt,
		pathParam: param,
		version:   compat.Newest,
	}
	err := func() error {
		if !rt.needs.ReadOnly && shoalapi.IsClientTooOld(r.UserAgent()) {
			return a.refuseClient()
		}

		if version != "" {
			c.version = compat.Parse(version)
			if c.version.Less(compat.Oldest) {
				return invalidArgument(
					"client version %s is too old. Minimum supported API version is %s, "+
						"please upgrade your client to a newer version",
					version, compat.Oldest)
			}
			if compat.Newest.Less(c.version) {
				return invalidArgument("client version %s is too new. Maximum supported API version is %s",
					version, compat.Newest)
			}
		}

		var err error
		c.query, err = url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			return invalidArgument("%s", err)
		}

		if rt.timeout > 0 {
			ctx, cancel := context.WithTimeout(r.Context(), rt.timeout)
			defer cancel()
			c.Request = r.WithContext(ctx)
		}

		if err := rt.handle(c); err != nil || rw.status != 0 {
			return err
		}
		if rt.operation.Response.Type == reflect.TypeFor[struct{}]() {
			return c.writeJSON(rt.status, struct{}{})
		}

		rw.WriteHeader(rt.status)
		return nil
	}()
	if err != nil {
		a.handleError(r.Context(), c, err)
	}
}

// splitVersion splits "/v1.56/info" into "1.56" and "/info". version is "" if the path has none.
func splitVersion(path string) (version, rest string) {
	v, ok := strings.CutPrefix(path, "/v")
	if !ok {
		return "", path
	}

	version, rest, ok = strings.Cut(v, "/")
	if !ok || version == "" || strings.Trim(version, "0123456789.") != "" {
		return "", path
	}

	return version, "/" + rest
}

// statusWriter records the response status, which is 0 until the response has started.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	return w.ResponseWriter.Write(b)
}

// Flush sends the headers and any buffered data.
func (w *statusWriter) Flush() {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	// Only test recorders lack Flush, and they lose nothing without it.
	_ = http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
