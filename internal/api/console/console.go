// Package console serves the web console on a manager: its page, live views, graphs, logs, actions and shells.
// Package wire lists the routes.
//
// It decides what each action does and which role it takes. It has no sign-in: a request's context must carry a
// [roles.Person]. It writes no record itself, but calls the Engine API as that person, at paths of its own choice.
// While no page is open, it holds no data and runs no goroutine.
package console

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/web"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/httpbody"
)

// Config configures a [Server].
type Config struct {
	// API is the Engine API, including the ways to the leader, to other nodes and to DryRuns.
	API     http.Handler
	DryRuns *dryrun.Runs
	// Observe returns what this manager knows, without waiting for others. On other hosts it returns why it cannot.
	Observe func() (*view.Swarm, error)
	// Client is the path of the program shoal, which deploys stacks. Its sockets go below TempDir.
	Client, TempDir string
	Host, Version   string
}

// Server is the console's handler. It is safe for concurrent use.
type Server struct {
	cfg     Config
	page    http.Handler
	mux     *http.ServeMux
	actions map[string]action
	feed    feed
	slots   actionSlots
}

// New returns a server.
func New(cfg Config) *Server {
	s := &Server{
		cfg:     cfg,
		page:    web.Handler(),
		mux:     http.NewServeMux(),
		actions: allActions(),
		feed:    feed{observe: cfg.Observe, streams: map[string]int{}, topics: map[topicKey]*topic{}},
		slots:   actionSlots{freed: make(chan struct{})},
	}

	s.handle("GET /api/stream", s.serveStream)
	s.handle("GET /api/views/{view...}", s.serveView)
	s.handle("GET /api/metrics", s.serveMetrics)
	s.handle("GET /api/disk/{node}", s.serveDisk)
	s.handle("GET /api/logs", s.serveLogs)
	s.handle("GET /api/backups/{volume}", s.serveVolumeBackups)
	s.handle("GET /api/files/{volume}", s.serveFileListing)
	s.handle("GET /api/files/{volume}/content", s.serveDownload)
	s.mux.Handle("PUT /api/files/{volume}/content", httpapi.LimitUploadTime(handler(s.serveUpload)))
	s.handle("GET /api/shell", s.serveShell)
	s.handle("POST /api/actions/{action}/preview", s.servePreview)
	s.handle("POST /api/actions/{action}", s.serveAction)
	s.handle("/", func(http.ResponseWriter, *http.Request) error {
		return errdefs.ErrNotFound.WithMessage("page not found")
	})
	return s
}

// handler serves a route. It must return nil once its response has begun.
type handler func(http.ResponseWriter, *http.Request) error

func (serve handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := serve(w, r); err != nil {
		writeError(w, err)
	}
}

func (s *Server) handle(pattern string, serve handler) { s.mux.Handle(pattern, serve) }

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.URL.Path, "/api/") {
		s.page.ServeHTTP(w, r)
		return
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, ok := roles.PersonFrom(r.Context()); !ok {
		writeError(w, errdefs.ErrUnauthenticated.WithMessage("you are not signed in"))
		return
	}

	s.mux.ServeHTTP(w, r)
}

func personOf(ctx context.Context) roles.Person {
	p, _ := roles.PersonFrom(ctx) // the zero value may do nothing
	return p
}

func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func toWireError(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		described := *e
		described.Message = err.Error()
		return &described
	}
	return &wire.Error{Status: httpapi.StatusOf(err), Message: err.Error()}
}

func writeError(w http.ResponseWriter, err error) {
	e := toWireError(err)
	httpbody.WriteJSON(w, e.Status, e)
}

// minCompressed is the size in bytes from which compressing a response is worth its time.
const minCompressed = 4 << 10

func acceptsGzip(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
}

func writeJSON(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", "application/json")
	var out io.Writer = w
	if len(body) >= minCompressed && acceptsGzip(r) {
		w.Header().Set("Content-Encoding", "gzip")
		compressed := gzip.NewWriter(w)
		defer compressed.Close()
		out = compressed
	}

	_, _ = out.Write(body) // fails only if the page is gone
	return nil
}
