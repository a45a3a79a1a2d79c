// Package child is the process in which BuildKit runs. It assembles BuildKit around the engine's images and snapshots
// (worker.go), and asks the daemon for all else (daemon.go). Of the host's files, it sees only what builds need
// (confine.go). The daemon must not import it. See docs/internals/design/builds.md.
package child

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/containerd/containerd/v2/defaults"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/util/grpcerrors"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/lib/release"
)

const (
	// childOOMScore has a host that lacks memory kill BuildKit after its steps, and before containers and the daemon.
	childOOMScore = "900"
	// heapFloorBytes is the size of an allocation that is never touched. Without it, BuildKit's small heap would be
	// collected several times in each build.
	heapFloorBytes = 24 << 20
)

// child is BuildKit's side of the builder.
type child struct {
	cfg    wire.Settings
	daemon daemonClient
}

// Run serves BuildKit for the daemon that has started this process, until its standard input ends. The process
// must exit then.
func Run() error {
	defer runtime.KeepAlive(make([]byte, heapFloorBytes))

	var c child
	if err := gob.NewDecoder(os.Stdin).Decode(&c.cfg); err != nil {
		return fmt.Errorf("read the daemon's settings: %w", err)
	}

	unix.CloseOnExec(wire.ProgramFD)
	c.daemon = daemonClient{c.cfg.Sockets}
	_ = os.WriteFile("/proc/self/comm", []byte(wire.Program), 0) // builds work without these two
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(childOOMScore), 0)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	ended := make(chan error, 2)
	go func() { ended <- c.serve(ctx) }()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // any end counts
		cancel()

		// A daemon that has died cannot kill this process, and no other may follow.
		time.Sleep(wire.StopTimeout)
		ended <- fmt.Errorf("BuildKit did not stop within %s", wire.StopTimeout)
	}()

	return <-ended
}

// serve tells the daemon whether BuildKit has started, and runs it until ctx ends.
func (c *child) serve(ctx context.Context) error {
	answer := gob.NewEncoder(os.Stdout)
	stop, err := c.start(ctx)
	if err != nil {
		return answer.Encode(wire.Reply{Err: err.Error()})
	}
	if err := answer.Encode(wire.Reply{}); err != nil {
		return err
	}

	<-ctx.Done()
	return stop()
}

// start assembles BuildKit and serves its sockets. After an error, the process's end releases what is open.
func (c *child) start(ctx context.Context) (stop func() error, err error) {
	if c.cfg.Protocol != wire.Protocol {
		return nil, fmt.Errorf("%s %s does not match the daemon: install both from one release, and restart the daemon",
			wire.Program, release.Version())
	}

	if err := holdLock(c.cfg.NewRoot); err != nil {
		return nil, fmt.Errorf("lock %s: %w", c.cfg.NewRoot, err)
	}
	if err := confine(&c.cfg); err != nil {
		return nil, fmt.Errorf("confine its process: %w", err)
	}
	go reapOrphans(ctx)

	sessions, err := session.NewManager()
	if err != nil {
		return nil, err
	}

	controller, err := c.newController(ctx, sessions)
	if errors.Is(err, unix.EROFS) || errors.Is(err, unix.ENOSPC) { // the disk is at fault
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("%w; its cache, %s, can be removed", err, c.cfg.Root)
	}

	api, err := c.cfg.Sockets.Listen(wire.SocketControl)
	if err != nil {
		return nil, err
	}

	clients, err := c.cfg.Sockets.Listen(wire.SocketSessions)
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
	go wire.AcceptAll(clients, func(conn net.Conn) { go serveSession(ctx, sessions, conn) })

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

// cancelOnErrorConn calls cancel when a read fails.
type cancelOnErrorConn struct {
	net.Conn
	cancel context.CancelFunc
}

func (c *cancelOnErrorConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.cancel()
	}
	return n, err
}

// holdLock marks this process as the BuildKit of a root until it ends, so that a later daemon can find it.
func holdLock(root string) error {
	fd, err := unix.Open(filepath.Join(root, wire.LockName), unix.O_RDONLY|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK})
}
