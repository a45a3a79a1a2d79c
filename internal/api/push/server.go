package push

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"sync"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/singleflight"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine"
)

// Config holds the dependencies of a [Server].
type Config struct {
	NodeID string
	Store  *store.Store
	// ReadBarrier waits until Store has every acknowledged write.
	ReadBarrier func(context.Context) error
	// Record calls [control.Control.PushImage] on the leader.
	Record func(context.Context, control.Push) error
	// Home returns the handler that relays a stack's requests to its home, or nil if that is this manager.
	Home  func(ctx context.Context, stack string) http.Handler
	Blobs engine.Blobs
	// Fetch gets an image from other nodes.
	Fetch engine.FetchFunc
	// CheckDisk returns an error if the disk of Blobs is down to its reserve.
	CheckDisk func() error
}

// Server is one manager's registry. It serves the [roles.Person] in a request's context, runs nothing while it is not
// used, and is safe for concurrent use.
type Server struct {
	cfg     Config
	fetches singleflight.Group // by image ID
	checks  chan struct{}      // semaphore; see maxChecks

	mu      sync.Mutex
	uploads map[string]*upload // by ID
	held    map[stackBlob]*heldBlob
	usage   map[string]usage // by stack
}

// New returns a registry.
func New(cfg Config) *Server {
	return &Server{
		cfg:     cfg,
		checks:  make(chan struct{}, maxChecks),
		uploads: map[string]*upload{},
		held:    map[stackBlob]*heldBlob{},
		usage:   map[string]usage{},
	}
}

// request is a request below a repository.
type request struct {
	*http.Request
	w http.ResponseWriter

	name     string // as in the path: shop/web
	stack    string
	endpoint string // such as "blobs/uploads"
	ref      string // the rest of the path: a digest, a tag or an upload's ID
}

// repository returns the name that the records have for the request's repository.
func (r *request) repository() string { return cluster.SwarmImageHost + "/" + r.name }

// locate tells the client where to find something in the request's repository.
func (r *request) locate(endpoint, ref string) {
	r.w.Header().Set("Location", "/v2/"+r.name+"/"+endpoint+"/"+ref)
}

// headerDigest names the digest of a response's blob or manifest.
const headerDigest = "Docker-Content-Digest"

// handlers has the handler of each method and endpoint.
var handlers = map[string]func(*Server, *request) error{
	"HEAD blobs":           (*Server).getBlob,
	"GET blobs":            (*Server).getBlob,
	"POST blobs/uploads":   (*Server).startUpload,
	"GET blobs/uploads":    (*Server).describeUpload,
	"PATCH blobs/uploads":  (*Server).continueUpload,
	"PUT blobs/uploads":    (*Server).finishUpload,
	"DELETE blobs/uploads": (*Server).cancelUpload,
	"HEAD manifests":       (*Server).getManifest,
	"GET manifests":        (*Server).getManifest,
	"PUT manifests":        (*Server).putManifest,
	"GET tags":             (*Server).listTags,
	"GET referrers":        (*Server).listReferrers,
}

// ServeHTTP serves a client's request, or has the stack's home serve it.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.serve(w, r, s.cfg.Home) }

// ServeRelayed serves a request that another manager has relayed. It is never relayed again.
func (s *Server) ServeRelayed(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, func(context.Context, string) http.Handler { return nil })
}

func (s *Server) serve(w http.ResponseWriter, in *http.Request, home func(context.Context, string) http.Handler) {
	if in.URL.Path == "/v2/" || in.URL.Path == "/v2" {
		announceVersion(w)
		writeJSON(w, http.StatusOK, "application/json", struct{}{})
		return
	}

	r, err := parseRequest(w, in)
	if err == nil {
		err = checkRequest(r)
	}
	if err != nil {
		WriteError(w, err)
		return
	}

	if relay := home(r.Context(), r.stack); relay != nil {
		relay.ServeHTTP(w, in)
	} else if err := handlers[r.Method+" "+r.endpoint](s, r); err != nil {
		WriteError(w, err)
	}
}

var (
	// endpointPath captures a repository's name, which may contain an endpoint's words, the endpoint and the rest.
	endpointPath = regexp.MustCompile(`^/v2/(.+)/(blobs/uploads|blobs|manifests|tags|referrers)/([^/]*)$`)
	validTag     = regexp.MustCompile(`^` + reference.TagRegexp.String() + `$`)
)

func parseRequest(w http.ResponseWriter, in *http.Request) (*request, error) {
	match := endpointPath.FindStringSubmatch(in.URL.Path)
	if match == nil || match[2] == "tags" && match[3] != "list" {
		return nil, noEndpoint.errorf("this registry has no %s: 'shoal image ls --swarm' lists its images", in.URL.Path)
	}

	r := &request{Request: in, w: w, name: match[1]}
	r.endpoint = match[2]
	r.ref = match[3]
	r.stack = cluster.StackOfImageName(r.repository())
	if named, err := reference.WithName(r.repository()); err != nil || named.Name() != r.repository() || r.stack == "" {
		c := nameInvalid
		if r.Method == http.MethodHead { // it has no body, so a push must go on to a request that shows the message
			c = nameUnknown
		}
		return nil, c.errorf("invalid repository %q: give STACK/NAME in lower case, such as shop/web", r.name)
	}
	return r, nil
}

// checkRequest returns an error unless the request has a handler, and comes from an operator of its stack.
func checkRequest(r *request) error {
	who, _ := roles.PersonFrom(r.Context())
	err := who.Check(roles.Deploy, r.stack)
	switch {
	case handlers[r.Method+" "+r.endpoint] == nil && r.Method == http.MethodDelete:
		return unsupported.errorf("this registry deletes nothing: an image goes by itself when nothing uses it")
	case handlers[r.Method+" "+r.endpoint] == nil:
		return unsupported.errorf("%s is not allowed for %s", r.Method, r.endpoint)
	case err != nil && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		return nameUnknown.errorf("%s has no repository %s: access requires the role operator:%s",
			who.Name, r.name, r.stack)
	}
	return err
}

// parseDigest accepts the one algorithm that image IDs have.
func parseDigest(text string) (digest.Digest, error) {
	d, err := digest.Parse(text)
	if err != nil || d.Algorithm() != digest.SHA256 {
		return "", digestInvalid.errorf("invalid digest %q: give sha256: and 64 hexadecimal digits", text)
	}
	return d, nil
}

// currentSnapshot returns every acknowledged write, so that a client reads what it has just pushed.
func (s *Server) currentSnapshot(ctx context.Context) (*store.Snapshot, error) {
	if err := s.cfg.ReadBarrier(ctx); err != nil {
		return nil, unavailable.errorf("%s", err)
	}
	return s.cfg.Store.Snapshot(), nil
}

// isDigest tells the two kinds of a manifest's reference apart.
func isDigest(ref string) bool { return strings.Contains(ref, ":") }
