package process

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"shoal.dev/shoal/internal/edge/accesslog"
)

// flushTimeout is how long an edge or a daemon that ends waits for the last lines of the access log.
const flushTimeout = 2 * time.Second

// logSender is the edge's end of the access log. It has one reader at a time.
type logSender struct {
	proxy Proxy

	mu     sync.Mutex
	conn   net.Conn // nil before the first reader
	cancel context.CancelFunc
	done   chan struct{}
}

// sendTo makes conn the reader, in place of any earlier one.
func (l *logSender) sendTo(conn net.Conn) {
	l.stop(0)

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	_ = conn.SetDeadline(time.Time{}) // fails only on a closed connection
	go func() {
		defer close(done)
		defer conn.Close()
		_ = l.proxy.SendLog(ctx, conn) // shoald has ended, and its successor gets the rest
	}()

	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn, l.cancel, l.done = conn, cancel, done
}

// stop gives the reader, if there is one, some time to take what is left.
func (l *logSender) stop(timeout time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.conn != nil {
		_ = l.conn.SetDeadline(time.Now().Add(timeout)) // fails only on a closed connection
		l.cancel()
		<-l.done
	}
}

// logReceivers is the daemon's end of the access log. It has a connection to the node's edge, and one to each former
// edge that still finishes its requests.
type logReceivers struct {
	store accesslog.Store // nil to read no log
	log   *slog.Logger

	mu     sync.Mutex
	conns  map[string]*net.UnixConn // by response.Instance
	closed bool
	group  sync.WaitGroup
}

// KeepLogIn makes the supervisor read the access log into store. It must be called before all other methods.
func (s *Supervisor) KeepLogIn(store accesslog.Store) { s.accessLog.store = store }

// ensure connects to the running edge, unless that is done or the edge has no log. The next check repeats a failure.
func (l *logReceivers) ensure(control, instance string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if instance == "" || l.store == nil || l.closed || l.conns[instance] != nil {
		return
	}

	conn, err := dialControl(control)
	if err != nil {
		return
	}
	if writeMessage(conn, request{Op: opLog}) != nil {
		conn.Close()
		return
	}

	_ = conn.SetDeadline(time.Time{}) // fails only on a closed connection
	l.conns[instance] = conn
	l.group.Go(func() { l.receive(conn, instance) })
}

func (l *logReceivers) receive(conn net.Conn, instance string) {
	defer conn.Close()

	if err := accesslog.Receive(conn, l.store, l.log); err != nil {
		l.log.Warn("cannot read the access log", "error", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, instance)
}

// close stores what the edges have sent. They keep the rest for the next daemon.
func (l *logReceivers) close() {
	l.mu.Lock()
	l.closed = true
	for _, conn := range l.conns {
		_ = conn.CloseRead() // what is in the socket can still be read
	}
	l.mu.Unlock()

	done := make(chan struct{})
	go func() {
		l.group.Wait()
		close(done)
	}()

	select {
	case <-done:
	case <-time.After(flushTimeout): // the disk has stalled
	}
}
