package oneoff

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/tunnel"
	"shoal.dev/shoal/internal/lib/wait"
)

// taskTimeout is how long a connection waits for a running task, as during an update.
const taskTimeout = 30 * time.Second

func newForwardCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "port-forward SERVICE|TASK [LOCAL:]PORT [[LOCAL:]PORT...]",
		Short: "Forward a local port to a task",
		Long: `Listen on 127.0.0.1 and forward each TCP connection to a running task until
you press Ctrl-C. The task's port does not have to be published. If the task
is replaced, new connections go to the new task.

The local port is the same as PORT unless you give LOCAL. Use 0 to pick a free
port.`,
		Example: `  shoal port-forward shop_db 5432
  shoal port-forward shop_web.2 8080:80`,
		Args: cli.RequiresMinArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runForward(cmd.Context(), dockerCLI, args[0], args[1:])
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
}

// parsePorts parses [LOCAL:]PORT.
func parsePorts(text string) (local, remote uint16, err error) {
	first, second, hasLocal := strings.Cut(strings.TrimSuffix(text, "/tcp"), ":")
	if !hasLocal {
		second = first
	}

	l, localErr := strconv.ParseUint(first, 10, 16)
	r, remoteErr := strconv.ParseUint(second, 10, 16)
	if localErr != nil || remoteErr != nil || r == 0 {
		return 0, 0, fmt.Errorf("invalid port %q: write a TCP port as 5432, or with a local one as 15432:5432", text)
	}

	return uint16(l), uint16(r), nil
}

func runForward(ctx context.Context, dockerCLI command.Cli, ref string, ports []string) error {
	var forwarders []*forwarder
	for _, text := range ports {
		local, remote, err := parsePorts(text)
		if err != nil {
			return err
		}

		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(local)})
		if err != nil {
			return fmt.Errorf("%w\nChoose another local port, as in 0:%d for any free one", err, remote)
		}
		defer l.Close()

		forwarders = append(forwarders, &forwarder{
			cli:      dockerCLI,
			ref:      ref,
			listener: l,
			port:     remote,
		})
	}

	group, groupCtx := errgroup.WithContext(ctx)
	for _, f := range forwarders {
		group.Go(func() error { return f.serve(groupCtx) })
	}

	if err := group.Wait(); ctx.Err() == nil {
		return err
	}
	return nil // Ctrl-C is the way to end it
}

// forwarder passes the connections of one local port to a task. All of them share one tunnel, so that a connection
// costs neither a login over SSH nor an audit entry.
type forwarder struct {
	cli      command.Cli
	ref      string
	listener *net.TCPListener
	port     uint16

	mu      sync.Mutex
	current *route // nil until a task is found
}

// route is a tunnel to one task.
type route struct {
	*tunnel.Client
	task  string
	users int // connections, and the forwarder while this is its current route; guarded by forwarder.mu
}

// serve forwards connections until ctx is done. It fails at once if no task can be reached.
func (f *forwarder) serve(ctx context.Context) error {
	first, err := f.acquire(ctx)
	if err != nil {
		return err
	}
	f.release(first, false)

	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { f.listener.Close() })

	for {
		conn, err := f.listener.AcceptTCP()
		if err != nil {
			return err
		}

		connections.Go(func() {
			if err := f.forward(ctx, conn); err != nil && ctx.Err() == nil {
				fmt.Fprintf(f.cli.Err(), "A connection to %s failed: %s\n",
					f.listener.Addr(), daemon.Printable(err.Error()))
			}
			_ = conn.SetLinger(0) // its client must not take a failure for an empty answer
			conn.Close()
		})
	}
}

// forward passes one connection on. If the task has gone, it waits for another.
func (f *forwarder) forward(ctx context.Context, conn *net.TCPConn) error {
	for deadline := time.Now().Add(taskTimeout); ; {
		r, err := f.acquire(ctx)
		if err == nil {
			err = r.Forward(conn)
			isGone := errors.Is(err, tunnel.ErrGone)
			f.release(r, isGone)
			if err == nil {
				return nil
			}
			if !isGone {
				return fmt.Errorf("%s: %w", r.task, err)
			}
		}

		if errdefs.IsNotImplemented(err) || time.Now().After(deadline) || wait.Sleep(ctx, retryInterval) != nil {
			return err
		}
	}
}

// acquire returns the current route, which it opens if there is none. The caller must release it.
func (f *forwarder) acquire(ctx context.Context) (*route, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.current == nil {
		r, err := f.openRoute(ctx)
		if err != nil {
			return nil, err
		}
		f.current = r
	}

	f.current.users++
	return f.current, nil
}

// release closes a route that has no user left. isGone keeps further connections from it.
func (f *forwarder) release(r *route, isGone bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	r.users--
	if isGone && f.current == r {
		f.current = nil
		r.users--
	}

	if r.users == 0 {
		r.Close()
	}
}

// openRoute opens a tunnel to the first running task whose node answers. It is closed when ctx is done.
func (f *forwarder) openRoute(ctx context.Context) (*route, error) {
	targets, err := findTargets(ctx, f.cli, f.ref)
	if err != nil {
		return nil, err
	}

	calls := daemon.NewNodeCalls(f.cli.Client())
	defer calls.Close()

	for _, t := range targets {
		path := fmt.Sprintf("%s?port=%d", shoalapi.PathContainerTunnel.For(t.container), f.port)
		callCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		conn, upgradeErr := calls.Upgrade(callCtx, t.nodeID, path)
		cancel()

		if upgradeErr != nil {
			err = upgradeErr
			continue
		}

		node := findNodeName(ctx, f.cli.Client(), t.nodeID)
		r := &route{Client: tunnel.NewClient(conn), task: t.name, users: 1}
		context.AfterFunc(ctx, func() { r.Close() })
		fmt.Fprintf(f.cli.Out(), "Forwarding %s to port %d of %s on %s\n", f.listener.Addr(), f.port, t.name, node)
		return r, nil
	}

	return nil, err
}
