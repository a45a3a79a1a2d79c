// Package builder builds images with BuildKit, in this process.
//
// It decides how BuildKit is put together: it works on the engine's own images and snapshots, runs its steps with runc on the network
// bridge, and leaves every image that it makes to the engine to name. It owns the build cache, everything below its folder. It does
// nothing until somebody builds, and never decides what a Dockerfile means: that is BuildKit's.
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

// Config says what the builder works on.
type Config struct {
	Root string // durable: the cache
	// Containerd has the images and snapshots, in that namespace.
	Containerd  *client.Client
	Namespace   string
	Snapshotter string
	Registries  docker.RegistryHosts
	// Name gives an image that was built a name, which another may have had.
	Name func(ctx context.Context, name string, target ocispec.Descriptor) error
	// Sandboxes gives steps their network; nil gives them none.
	Sandboxes    engine.Sandboxes
	Runtime      string // program of runc
	CgroupParent string
	// AppArmor gives the profile of steps, "" for none, and sees that it is loaded.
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
	kit    *kit // nil until somebody builds
}

var _ engine.Builder = (*Builder)(nil)

// kit is BuildKit as it runs.
type kit struct {
	control  *control.Controller
	sessions *session.Manager
	server   *grpc.Server
	conns    *conns
	client   *buildkit.Client
	stop     context.CancelFunc
}

// New returns a builder that has done nothing yet but to end what a daemon that died while it built left behind. Where it cannot, it
// says so in the log: nobody has to build.
func New(ctx context.Context, cfg Config) *Builder {
	b := &Builder{cfg: cfg, contexts: contexts{open: map[string]*upload{}}, slots: newSlots(cfg.Sandboxes)}
	if err := errors.Join(cfg.endSteps(ctx), b.slots.clean(ctx)); err != nil {
		cfg.Log.Warn("what is left of a build that was cut off cannot be removed", "error", err)
	}
	return b
}

// Close ends builds that still run, and waits for them.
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
	_ = k.client.Close() // in memory
	k.server.Stop()
	return k.control.Close()
}

// start makes BuildKit if it does not run yet.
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

	k.server = grpc.NewServer(grpc.UnaryInterceptor(grpcerrors.UnaryServerInterceptor), grpc.StreamInterceptor(grpcerrors.StreamServerInterceptor),
		grpc.MaxRecvMsgSize(defaults.DefaultMaxRecvMsgSize), grpc.MaxSendMsgSize(defaults.DefaultMaxSendMsgSize))
	k.control.Register(k.server)
	go func() { _ = k.server.Serve(k.conns) }() // until Close
	if k.client, err = buildkit.New(ctx, "", buildkit.WithContextDialer(func(context.Context, string) (net.Conn, error) { return k.conns.dial() }),
		buildkit.WithSessionDialer(func(_ context.Context, _ string, header map[string][]string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _ = k.serveSession(ctx, theirs, header) }() // until the client closes its end
			return ours, nil
		})); err != nil {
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

// serveSession ends with the connection. By itself BuildKit would find out after some seconds that nobody is there, and warn.
func (k *kit) serveSession(ctx context.Context, conn net.Conn, header map[string][]string) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	return k.sessions.HandleConn(ctx, &ending{conn, end}, header)
}
