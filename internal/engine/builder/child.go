package builder

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"time"

	"github.com/containerd/containerd/v2/defaults"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/executor/oci"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/util/grpcerrors"
	"google.golang.org/grpc"
)

const (
	// ChildArg is the argument with which the daemon's binary must call [RunChild]. It is a flag, so that a test's
	// binary that does not know it fails instead of running its tests again.
	ChildArg = "--buildkit"
	// childName is what ps shows.
	childName = "shoal-buildkit"
	// childOOMScore has a host that lacks memory kill BuildKit after its steps, and before containers and the daemon.
	childOOMScore = "900"
	// heapFloorBytes is the size of an allocation that is never touched. Without it, BuildKit's small heap would be
	// collected several times in each build.
	heapFloorBytes = 24 << 20
)

// childSettings is what BuildKit's process reads from its standard input. See [Config].
type childSettings struct {
	Root, StepsDir string
	TempDir        string
	Snapshots      string
	NewRoot        string // see [childSettings.confine]
	Sockets        socketDir
	Namespace      string
	Snapshotter    string
	Runtime        string
	CgroupParent   string
	AppArmor       string // the profile's name
	HostGateways   []string
	DNS            *oci.DNSConfig
	GCPolicy       []buildkit.PruneInfo
}

// child is BuildKit's side of the builder.
type child struct {
	cfg    childSettings
	daemon daemonClient
}

// RunChild serves BuildKit for the daemon that has started this process, until its standard input ends. The process
// must exit then.
func RunChild() error {
	defer runtime.KeepAlive(make([]byte, heapFloorBytes))

	var c child
	if err := gob.NewDecoder(os.Stdin).Decode(&c.cfg); err != nil {
		return fmt.Errorf("%s is for the daemon's own use: %w", ChildArg, err)
	}

	c.daemon = daemonClient{c.cfg.Sockets}
	_ = os.WriteFile("/proc/self/comm", []byte(childName), 0) // builds work without these two
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(childOOMScore), 0)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	ended := make(chan error, 2)
	go func() { ended <- c.serve(ctx) }()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // any end counts
		cancel()

		// A daemon that has died cannot kill this process, and no other may follow.
		time.Sleep(stopTimeout)
		ended <- fmt.Errorf("BuildKit did not stop within %s", stopTimeout)
	}()

	return <-ended
}

// serve tells the daemon whether BuildKit has started, and runs it until ctx ends.
func (c *child) serve(ctx context.Context) error {
	answer := gob.NewEncoder(os.Stdout)
	stop, err := c.start(ctx)
	if err != nil {
		return answer.Encode(reply{Err: err.Error()})
	}
	if err := answer.Encode(reply{}); err != nil {
		return err
	}

	<-ctx.Done()
	return stop()
}

// start assembles BuildKit and serves its sockets. After an error, the process's end releases what is open.
func (c *child) start(ctx context.Context) (stop func() error, err error) {
	if err := holdLock(c.cfg.NewRoot); err != nil {
		return nil, fmt.Errorf("lock %s: %w", c.cfg.NewRoot, err)
	}
	if err := c.cfg.confine(); err != nil {
		return nil, fmt.Errorf("confine its process: %w", err)
	}
	go reapOrphans(ctx)

	sessions, err := session.NewManager()
	if err != nil {
		return nil, err
	}

	controller, err := c.newController(ctx, sessions)
	if err != nil {
		return nil, err
	}

	api, err := c.cfg.Sockets.listen(socketControl)
	if err != nil {
		return nil, err
	}

	clients, err := c.cfg.Sockets.listen(socketSessions)
	if err != nil {
		return nil, err
	}

	server := grpc.NewServer(
		grpc.UnaryInterceptor(grpcerrors.UnaryServerInterceptor),
		grpc.StreamInterceptor(grpcerrors.StreamServerInterceptor),
		grpc.MaxRecvMsgSize(defaults.DefaultMaxRecvMsgSize),
		grpc.MaxSendMsgSize(defaults.DefaultMaxSendMsgSize),
	)
	controller.Register(server)
	go func() { _ = server.Serve(api) }() // until Stop
	go acceptAll(clients, func(conn net.Conn) { go serveSession(ctx, sessions, conn) })

	return func() error {
		server.Stop()
		return controller.Close()
	}, nil
}

// serveSession serves a session until conn closes. On its own, BuildKit would notice that only after several seconds,
// and log a warning. A build whose session fails reports that itself.
func serveSession(ctx context.Context, sessions *session.Manager, conn net.Conn) {
	defer conn.Close()

	var header map[string][]string
	if gob.NewDecoder(conn).Decode(&header) != nil {
		return
	}

	// The daemon waits for this, so that the decoder reads nothing of the session.
	if _, err := conn.Write([]byte{0}); err != nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_ = sessions.HandleConn(ctx, &cancelOnErrorConn{conn, cancel}, header)
}
