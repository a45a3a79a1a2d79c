// Package builder builds images with an in-process BuildKit.
//
// BuildKit shares the engine's images and snapshots, runs build steps with runc on the default bridge network, and
// hands each result to the engine to name. The package owns the build cache in its directory. It starts BuildKit on
// first use and leaves all interpretation of Dockerfiles to it.
package builder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/errdefs"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/control"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/util/grpcerrors"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"shoal.dev/shoal/internal/engine"
)

// Config holds the builder's settings and dependencies.
type Config struct {
	Root string // persistent directory for the build cache
	// Containerd stores the images and snapshots, in Namespace.
	Containerd  *client.Client
	Namespace   string
	Snapshotter string
	Registries  docker.RegistryHosts
	// Name tags a built image, moving the name from another image if necessary.
	Name func(ctx context.Context, name string, target ocispec.Descriptor) error
	// Sandboxes provides networking for build steps. If nil, they have none.
	Sandboxes    engine.Sandboxes
	Runtime      string // the runc binary
	CgroupParent string
	// AppArmor loads the profile for build steps and returns its name, or "" for none.
	AppArmor func() (string, error)
	Log      *slog.Logger
}

// Builder implements engine.Builder.
type Builder struct {
	cfg      Config
	contexts contexts
	slots    *slots

	mu     sync.Mutex
	closed bool
	kit    *kit // nil until first use
}

var _ engine.Builder = (*Builder)(nil)

// instance is a running BuildKit.
type kit struct {
	control  *control.Controller
	sessions *session.Manager
	server   *grpc.Server
	conns    *conns
	client   *buildkit.Client
	stop     context.CancelFunc
}

// New returns a Builder without starting BuildKit. It cleans up after builds that a daemon crash interrupted. A
// failed cleanup is only logged, since the daemon is useful without builds.
func New(ctx context.Context, cfg Config) *Builder {
	b := &Builder{cfg: cfg, contexts: contexts{open: map[string]*upload{}}, slots: newSlots(cfg.Sandboxes)}
	if err := errors.Join(cfg.endSteps(ctx), b.slots.clean(ctx)); err != nil {
		cfg.Log.Warn("what is left of a build that was cut off cannot be removed", "error", err)
	}
	return b
}

// Close cancels running builds and waits for them.
func (b *Builder) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.closed = true
	if b.kit == nil {
		return nil
	}

	k := b.kit
	b.kit = nil
	k.stop()
	_ = k.client.Close() // an in-memory connection
	k.server.Stop()
	return k.control.Close()
}

// ensureStarted returns the BuildKit instance, starting it if necessary.
func (b *Builder) start() (*kit, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.closed {
		return nil, errdefs.ErrUnavailable.WithMessage("the daemon is stopping: build again when it is back")
	}
	if b.kit != nil {
		return b.kit, nil
	}
	if err := os.MkdirAll(b.cfg.steps(), 0o700); err != nil {
		return nil, err
	}

	k := &kit{conns: newConns()}
	ctx, stop := context.WithCancel(context.Background())
	k.stop = stop

	var err error
	if k.sessions, err = session.NewManager(); err == nil {
		k.control, err = b.newController(ctx, k.sessions)
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("start BuildKit: %w; its cache, %s, can be removed", err, b.cfg.Root)
	}

	k.server = grpc.NewServer(
		grpc.UnaryInterceptor(grpcerrors.UnaryServerInterceptor),
		grpc.StreamInterceptor(grpcerrors.StreamServerInterceptor),
		grpc.MaxRecvMsgSize(defaults.DefaultMaxRecvMsgSize),
		grpc.MaxSendMsgSize(defaults.DefaultMaxSendMsgSize),
	)
	k.control.Register(k.server)
	go func() { _ = k.server.Serve(k.conns) }() // until Close

	dial := func(context.Context, string) (net.Conn, error) { return k.conns.dial() }
	dialSession := func(_ context.Context, _ string, header map[string][]string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go func() { _ = k.serveSession(ctx, theirs, header) }() // until the client closes its end
		return ours, nil
	}
	k.client, err = buildkit.New(ctx, "", buildkit.WithContextDialer(dial), buildkit.WithSessionDialer(dialSession))
	if err != nil {
		stop()
		k.server.Stop()
		return nil, errors.Join(fmt.Errorf("start BuildKit: %w", err), k.control.Close())
	}

	b.kit = k
	return k, nil
}

// ServeBuildKit implements engine.Builder.
func (b *Builder) ServeBuildKit(ctx context.Context, conn net.Conn) error {
	k, err := b.start()
	if err != nil {
		return err
	}
	return k.conns.serve(ctx, conn)
}

// ServeSession implements engine.Builder.
func (b *Builder) ServeSession(ctx context.Context, conn net.Conn, header map[string][]string) error {
	k, err := b.start()
	if err != nil {
		return err
	}
	return k.serveSession(ctx, conn, header)
}

// serveSession serves a session until conn closes. On its own, BuildKit would notice that only after several seconds,
// and log a warning.
func (k *kit) serveSession(ctx context.Context, conn net.Conn, header map[string][]string) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	return k.sessions.HandleConn(ctx, &ending{conn, end}, header)
}
