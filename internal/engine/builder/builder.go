// Package builder builds images with BuildKit.
//
// BuildKit shares the engine's images and snapshots, runs build steps with runc on the default bridge network, and
// hands each result to the engine to name. The package owns the build cache in its directory. It starts BuildKit on
// demand, ends it when it is idle (idle.go), and leaves all interpretation of Dockerfiles to it.
//
// BuildKit runs in a child process, since it panics in goroutines of its own. A crash fails the builds that are
// running, and the next build starts a new process (process.go). Package child is that process. It reaches containerd
// through a socket, and asks the daemon for all else (calls.go), in the terms of package wire.
//
// A build for the swarm is capped (capped.go): it waits for its turn, its steps share one limited cgroup (cgroup.go),
// it ends before the disk is full, and its result is kept by a lease instead of a name. It fetches only the files
// that have changed since the last one (files.go). An operator's is also fenced (fence.go).
package builder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/engine/containerd/images"
)

// Config holds the builder's settings and dependencies.
type Config struct {
	Program string // the path of shoal-buildkit
	Root    string // persistent directory for the build cache
	State   string // directory for sockets
	Cache   engine.BuildCachePolicy
	Cap     engine.BuildCap
	// Containerd stores the images and snapshots, in Namespace.
	Containerd  *client.Client
	Namespace   string
	Snapshotter string
	Snapshots   string // the directory in which Snapshotter keeps the layers
	// RegisterStore adds Containerd's services for images and snapshots to a server.
	RegisterStore func(*grpc.Server) error
	// Registries returns the current settings for registries.
	Registries func() images.RegistryConfig
	// Name tags a built image, moving the name from another image if necessary.
	Name func(ctx context.Context, name string, target ocispec.Descriptor) error
	// MarkMadeFor adds an owner to an image's [engine.StoredImage.MadeFor].
	MarkMadeFor func(ctx context.Context, root digest.Digest, owner string) error
	// FetchBase stores an image that its registry serves, under the lease in ctx. It returns the digest of its manifest
	// for the platform, and its config.
	FetchBase func(ctx context.Context, ref string, p ocispec.Platform, auth *registry.AuthConfig) (
		digest.Digest, []byte, error)
	// Sandboxes provides networking for build steps.
	Sandboxes    engine.Sandboxes
	HostGateways []netip.Addr // see ledger.HostGateways
	Runtime      string       // the runc binary
	CgroupParent string
	// Defaults, if set, has the DNS settings of build steps.
	Defaults *container.HostConfig
	// AppArmor loads the profile for build steps and returns its name, or "" for none.
	AppArmor func() (string, error)
	// IdleTimeout is how long BuildKit stays after a build. Zero means two minutes.
	IdleTimeout time.Duration
	Log         *slog.Logger
}

// Builder implements engine.Builder.
type Builder struct {
	cfg       Config
	contexts  uploadedContexts
	sandboxes *sandboxPool
	turn      *turn // of capped builds
	capped    atomic.Pointer[cappedRun]

	mu          sync.Mutex
	closed      bool
	program     *os.File  // nil while the file is missing
	running     *instance // nil before the first use, and after an idle time
	idle        idleTimer
	lastListing *cacheListing // nil while BuildKit runs
}

var _ engine.Builder = (*Builder)(nil)

var errStopping = errdefs.ErrUnavailable.WithMessage("the daemon is stopping: build again when it is back")

// New returns a Builder without starting BuildKit. It cleans up after builds that a daemon crash interrupted. A
// failed cleanup is only logged, since the daemon is useful without builds.
func New(ctx context.Context, cfg Config) *Builder {
	b := &Builder{
		cfg:       cfg,
		sandboxes: newSandboxPool(cfg.Sandboxes),
		turn:      newTurn(),
	}
	b.idle = idleTimer{mu: &b.mu, onIdle: b.stopIdle}
	_ = b.openProgram() // a build tries again, and reports the error

	err := cfg.killPredecessor(ctx)
	if err == nil {
		err = cfg.removeLeftovers()
	}
	if err := errors.Join(err, b.sandboxes.detachAll(ctx)); err != nil {
		cfg.Log.Warn("cannot clean up after an interrupted build", "error", err)
	}
	return b
}

// Close ends BuildKit and the builds that are running.
func (b *Builder) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.closed = true
	b.idle.stop()
	if b.running != nil {
		b.running.stop()
	}
	b.closeProgram()
}

// ensureStarted returns the BuildKit instance, starting one if there is none or it has crashed. The caller must hold
// [Builder.mu].
func (b *Builder) ensureStarted() (*instance, error) {
	if b.closed {
		return nil, errStopping
	}
	if b.running != nil {
		select {
		case <-b.running.exited:
			<-b.running.cleaned
		default:
			return b.running, b.refreshHostFiles()
		}
	}

	bk, err := b.startInstance()
	if _, isProgramSuspect := errors.AsType[*programError](err); isProgramSuspect {
		b.closeProgram() // so that the next build finds a reinstalled one
	}
	if err != nil {
		return nil, fmt.Errorf("start BuildKit: %w", err)
	}

	b.running = bk
	return bk, b.refreshHostFiles()
}

func (b *Builder) refreshHostFiles() error {
	if err := b.running.hostFiles.refresh(b.cfg.Registries().CertsDirs); err != nil {
		return fmt.Errorf("give BuildKit the host's DNS settings and certificates: %w", err)
	}
	return nil
}

// ServeBuildKit implements engine.Builder.
func (b *Builder) ServeBuildKit(ctx context.Context, conn net.Conn) error {
	bk, release, err := b.acquire()
	if err != nil {
		return err
	}
	defer release()

	server, err := bk.sockets.Dial(ctx, wire.SocketControl)
	if err != nil {
		return err
	}

	relay(ctx, conn, server)
	return nil
}

// ServeGRPC implements engine.Builder.
func (b *Builder) ServeGRPC(w http.ResponseWriter, r *http.Request) error {
	bk, release, err := b.acquire()
	if err != nil {
		return err
	}
	defer release()

	proxy := httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: wire.Program}) },
		Transport: bk.transport,
		ErrorLog:  slog.NewLogLogger(b.cfg.Log.Handler(), slog.LevelDebug),
	}
	proxy.ServeHTTP(w, r)
	return nil
}

// ServeSession implements engine.Builder.
func (b *Builder) ServeSession(ctx context.Context, conn net.Conn, header map[string][]string) error {
	bk, release, err := b.acquire()
	if err != nil {
		return err
	}
	defer release()

	caller, err := bk.dialSession(ctx, "", header)
	if err != nil {
		return err
	}

	relay(ctx, conn, caller)
	return nil
}

// relay copies between two connections until one of them or ctx ends, and closes both.
func relay(ctx context.Context, a, b net.Conn) {
	defer a.Close()
	defer b.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // the ends notice a broken connection
		cancel()
	}
	go forward(a, b)
	go forward(b, a)
	<-ctx.Done()
}
