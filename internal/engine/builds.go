package engine

import (
	"context"
	"io"
	"io/fs"
	"net"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/lib/reach"
)

// Builder builds images and adds them to the engine's [Images].
type Builder interface {
	// Build builds an image and returns its ID. The build context is the tar archive, or o.Remote if set.
	// Human-readable progress is written to report.
	Build(ctx context.Context, archive io.Reader, o BuildOptions, report io.Writer) (id string, err error)
	// ServeBuildKit serves BuildKit's native protocol, which buildx uses, until conn closes.
	ServeBuildKit(ctx context.Context, conn net.Conn) error
	// ServeGRPC serves one call of the same protocol that arrived as an HTTP/2 request.
	ServeGRPC(w http.ResponseWriter, r *http.Request) error
	// ServeSession lets a build request files, secrets and credentials from its client until conn closes. header is
	// the client's request header, which identifies the session.
	ServeSession(ctx context.Context, conn net.Conn, header map[string][]string) error
	// BuildCache lists the records in the build cache.
	BuildCache(ctx context.Context) ([]build.CacheRecord, error)
	// PruneBuildCache removes cache records that no build is using.
	PruneBuildCache(ctx context.Context, o PruneBuildOptions) (*build.CachePruneReport, error)
}

// BuildOptions holds the parameters of POST /build.
type BuildOptions struct {
	Names      []string // image names in familiar form; the default tag is "latest"
	Remote     string   // optional URL of the context: a Git repository, an archive or a Dockerfile
	Dockerfile string   // path in the context; defaults to "Dockerfile"
	Target     string   // stage to build; defaults to the last
	// Args are the build arguments. Nil values refer to the client's environment, so the daemon skips them.
	Args      map[string]*string
	Labels    map[string]string
	CacheFrom []string // images whose layers may be reused
	Platform  *ocispec.Platform
	Network   string   // "default" (or ""), "none" or "host"
	Hosts     []string // extra /etc/hosts entries, as NAME:ADDRESS
	ShmSize   int64    // in bytes; defaults to 64 MB
	Ulimits   []*container.Ulimit
	NoCache   bool
	Pull      bool // check the registry even for images that exist locally
	// Auth holds credentials, keyed by registry.
	Auth map[string]registry.AuthConfig

	// Session is the ID of a session that the client serves with ServeSession. It supplies credentials in place of
	// Auth, secrets and, if Remote is [RemoteSession], the context.
	Session string
	// Output, if set, replaces the image as the result. Build then may return no ID.
	Output *BuildOutput
	// Trace, if set, receives the progress as BuildKit's encoded StatusResponse, and report receives nothing.
	Trace func(status []byte)

	// Capped, if set, takes the place of the archive, Names, Session, Output, Trace and report.
	Capped *CappedBuild
}

// CappedBuild is a build that must not disturb the host's other work. Such builds run one at a time, within the host's
// [BuildCap]. The result gets no name: its content is kept for an hour.
type CappedBuild struct {
	// Title names the build to those that wait for it. Builds with one title share their context in the cache.
	Title string
	// Owner, if set, goes into the result's [StoredImage.MadeFor].
	Owner string
	// IsFenced keeps the build from the host's network and images, and from what others' builds have left in the cache.
	// The caller must have checked the BuildOptions.
	IsFenced bool
	// Egress, if set, limits where its steps may connect.
	Egress *reach.Egress
	// Dockerfile is its text. If it is empty, BuildOptions.Dockerfile names one in the remote context.
	Dockerfile string
	Context    BuildContext
	// Contexts gives what names in FROM and --from stand for: docker-image://IMAGE, or the digest of an earlier result
	// with the same Owner.
	Contexts map[string]string
	// TryLogins, if set, has further logins for the images that the Dockerfile names.
	TryLogins TryLogins
	// Secrets holds the values for RUN --mount=type=secret, by ID.
	Secrets    map[string][]byte
	OnProgress func(BuildProgress) // must be safe for concurrent use
}

// BuildContext is a client's folder, of which a build fetches what its cache lacks. Ask may be called during Receive,
// and both may still be called after the build has ended.
type BuildContext interface {
	// List returns the entries, each folder's by name and right after it. It may be called again.
	List() ([]BuildFile, error)
	// Ask requests the content of the file at an index of the list.
	Ask(index int)
	// Receive writes the content of a file to w. It is called in the order of Ask.
	Receive(index int, w io.Writer) error
}

// BuildFile is a file, a folder or a link in a [BuildContext].
type BuildFile struct {
	Path string
	Mode fs.FileMode
	Time int64 // of its last change, in seconds since 1970
	Size int64
	Sum  []byte // changes with the content
	Link string
}

// BuildProgress is news of a [CappedBuild]. One field is set.
type BuildProgress struct {
	WaitsFor string // the title of the build that has the turn
	Step     string // a step that has begun, or was found in the cache
	Status   string // what the build is doing
	Output   string // what a step has printed
	Warning  string // what the user should know even if the build succeeds
}

// BuildError is the failure of a [CappedBuild] that has begun.
type BuildError struct {
	Message string
	Line    int    // of the Dockerfile, or 0
	Step    string // that failed, or ""
	Output  string // the end of that step's
}

func (e *BuildError) Error() string { return e.Message }

// BuildCap limits the steps of a [CappedBuild], taken together.
type BuildCap struct {
	Memory int64   // in bytes; 0 for half of the host's, or less if that is not available
	CPUs   float64 // 0 for all that nothing else wants
}

// RemoteSession is the BuildOptions.Remote of a context that the client's session serves.
const RemoteSession = "client-session"

// BuildOutput names one of BuildKit's exporters, such as "local" or "tar", or "cacheonly" for none.
type BuildOutput struct {
	Type  string
	Attrs map[string]string
}

// PruneBuildOptions selects the build cache records to remove.
type PruneBuildOptions struct {
	All bool // include image and frontend records
	// Filters use BuildKit's syntax, such as "type=regular".
	Filters []string
	Unused  time.Duration // only records unused for at least this long
	// Limits in bytes, 0 for none: the cache size to keep regardless, the maximum cache size after the prune, and the
	// free disk space to aim for.
	Reserved, MaxUsed, MinFree int64
}

// BuildCachePolicy controls how the build cache is trimmed after builds. The zero value selects the defaults.
type BuildCachePolicy struct {
	Limits PruneBuildOptions   // sizes for the default rules; its other fields must be zero
	Rules  []PruneBuildOptions // replace the default rules unless nil; if empty, nothing is trimmed
}
