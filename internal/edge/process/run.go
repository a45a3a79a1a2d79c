package process

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/unprivileged"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// stopTimeout is how long an edge without a successor waits for requests in flight.
	stopTimeout = 5 * time.Second
	// acceptRetryInterval is the pause after a failed accept, such as for lack of descriptors.
	acceptRetryInterval = 100 * time.Millisecond
)

// Proxy is the server that [Run] runs. Its methods are called concurrently. The Serve methods stop accepting when ctx
// is done, and return once their connections have ended.
type Proxy interface {
	Configure(*httproute.Config) error
	Health() httproute.Health
	BusyTasks() []string
	Traffic() map[string]sleep.Traffic
	TrafficNews() <-chan struct{}
	KeepCountsIn(path string) error
	Counts() *usage.EdgeCounts
	SendLog(ctx context.Context, w io.Writer) error
	// ServePreview takes over a connection from a preview's task, and returns at once.
	ServePreview(conn net.Conn, stack string, hasTLS bool)
	ServeTCP(ctx context.Context, plain, secure net.Listener) error
	ServeQUIC(ctx context.Context, conn *net.UDPConn) error
}

// Options holds the addresses of an edge.
type Options struct {
	Control   string // path of the control socket
	HTTPAddr  string
	HTTPSAddr string // TCP and UDP
}

// instance is a running edge.
type instance struct {
	proxy       Proxy
	program     string
	id          string
	config      *httproute.Config // the one that proxy has
	accessLog   logSender
	traffic     trafficSender
	sockets     *sockets
	predecessor *net.UnixConn // nil for the first edge
}

// Run runs an edge in this process. It reads its configuration from stdin, reports its start on stdout, and
// serves until it is replaced or stopped, or ctx is done. The process must exit when Run returns.
func Run(ctx context.Context, proxy Proxy, o Options) error {
	in := &instance{
		proxy:     proxy,
		id:        rand.Text(),
		accessLog: logSender{proxy: proxy},
		traffic:   trafficSender{proxy: proxy},
	}
	defer in.accessLog.stop(flushTimeout)
	defer in.traffic.stop()

	err := in.start(o)
	_ = writeMessage(os.Stdout, in.newResponse(err)) // serve even if shoald has died
	if err != nil {
		return ErrStart
	}

	group, serveCtx := errgroup.WithContext(ctx)
	serveCtx, stopServing := context.WithCancel(serveCtx)
	defer stopServing()
	context.AfterFunc(serveCtx, func() { in.sockets.control.Close() })

	quicDone := make(chan struct{})
	group.Go(func() error { return proxy.ServeTCP(serveCtx, in.sockets.plain, in.sockets.secure) })
	group.Go(func() error {
		defer close(quicDone)
		return in.serveQUIC(serveCtx)
	})

	successor := in.serveControl()
	stopServing()

	drained := make(chan error, 1)
	go func() { drained <- group.Wait() }()

	if successor != nil {
		go func() {
			<-quicDone
			successor.Close()
		}()

		select {
		case err := <-drained:
			return err
		case <-ctx.Done():
		}
	}

	select {
	case err := <-drained:
		return err
	case <-time.After(stopTimeout):
		return nil
	}
}

// ErrStart is returned by [Run] for a failure whose cause it has reported on stdout.
var ErrStart = errors.New("the edge did not start")

// start prepares everything that can fail before it retires the running edge, if there is one.
func (in *instance) start(o Options) (err error) {
	in.program, err = identifyProgram("/proc/self/exe")
	if err != nil {
		return err
	}

	if err := in.proxy.KeepCountsIn(CountsPath(o.Control)); err != nil {
		fmt.Fprintln(os.Stderr, "shoal-edge will lose its latest counts when it ends:", err)
	}

	var config httproute.Config
	if err := readMessage(os.Stdin, &config); err != nil {
		return fmt.Errorf("reading the configuration: %w", err)
	}
	if err := in.configure(request{Config: &config}); err != nil {
		return err
	}

	in.predecessor, err = dialControl(o.Control)
	if errors.Is(err, errNotRunning) {
		in.sockets, err = openSockets(o)
	} else if err == nil {
		in.sockets, err = requestSockets(in.predecessor)
	}
	if err != nil {
		return err
	}

	if err := dropPrivileges(); err != nil {
		return err
	}

	if in.predecessor == nil {
		return nil
	}
	if _, err := call(in.predecessor, request{Op: opRetire}); err != nil {
		return err
	}

	in.sockets.claimControl()
	return nil
}

func dropPrivileges() error {
	if os.Geteuid() != 0 {
		return nil
	}

	// Clients drive this process's memory, so it must not inherit the daemon's protection from the OOM killer.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0)

	return unprivileged.Become(unprivileged.Edge)
}

func (in *instance) serveQUIC(ctx context.Context) error {
	defer in.sockets.quic.Close()

	if in.predecessor != nil {
		// Any outcome means that the predecessor is done. Its drain has a timeout.
		_ = in.predecessor.SetDeadline(time.Time{})
		_, _ = io.Copy(io.Discard, in.predecessor)
		in.predecessor.Close()
	}

	return in.proxy.ServeQUIC(ctx, in.sockets.quic.(*net.UDPConn))
}

// serveControl serves one connection at a time until the control socket is closed. It returns the connection to the
// successor, or nil if there is none.
func (in *instance) serveControl() net.Conn {
	for {
		conn, err := in.sockets.control.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			time.Sleep(acceptRetryInterval)
			continue
		}

		switch in.serveRequests(conn.(*net.UnixConn)) {
		case opRetire:
			return conn
		case opLog:
			in.accessLog.sendTo(conn)
		case opTraffic:
			in.traffic.sendTo(conn)
		default:
			conn.Close()
		}
	}
}

// serveRequests serves a control connection, and returns the operation that it ended with, or "" after a failure.
func (in *instance) serveRequests(conn *net.UnixConn) (lastOp string) {
	_ = conn.SetDeadline(time.Now().Add(callTimeout)) // fails only on a closed connection
	for {
		var req request
		err := readMessage(conn, &req)
		if err != nil {
			return ""
		}

		switch req.Op {
		case opSockets:
			if in.sockets.send(conn) != nil {
				return ""
			}
			continue
		case opSync:
			err = in.configure(req)
		case opLog, opTraffic:
			return req.Op
		case opPreview:
			in.receivePreviewConn(conn, req)
			return ""
		case opCounts:
			_ = writeMessage(conn, response{Counts: in.proxy.Counts()}) // the next call makes up for a failure
			return ""
		case opStop:
			in.sockets.control.Close()
		case opRetire:
		default:
			err = fmt.Errorf("unknown operation %q", req.Op)
		}

		if writeMessage(conn, in.newResponse(err)) != nil {
			return ""
		}
		return req.Op
	}
}

// configure applies the configuration or the change in req, if there is one.
func (in *instance) configure(req request) (err error) {
	config := req.Config
	if req.Change != nil {
		config, err = req.Change.Apply(in.config)
	}
	if config == nil {
		return err
	}

	if err := in.proxy.Configure(config); err != nil {
		return err
	}

	in.config = config
	return nil
}

func (in *instance) newResponse(err error) response {
	resp := response{
		Program:   in.program,
		Health:    in.proxy.Health(),
		Extended:  true,
		Instance:  in.id,
		BusyTasks: in.proxy.BusyTasks(),
	}
	if err != nil {
		resp.Error = err.Error()
	}
	return resp
}
