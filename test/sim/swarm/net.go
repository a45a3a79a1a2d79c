package swarm

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// ackTimeout is how long data may stay unacknowledged before the connection breaks. It models the daemon's
	// TCP_USER_TIMEOUT.
	ackTimeout = 5 * time.Second
	// connCheckInterval is how often connections are checked for timeouts and resets.
	connCheckInterval = 250 * time.Millisecond
	// backlog is the length of a listener's accept queue.
	backlog = 64
)

// fabric simulates TCP between hosts, in memory. Segments have latency, are held back until a partition heals, and
// are lost if their host dies.
type fabric struct {
	seed uint64

	mu        sync.Mutex
	changed   chan struct{} // closed when paths or listeners change
	cut       map[path]int  // number of active faults that block the path
	slow      map[path]time.Duration
	lossy     map[path]int // percent of segments retransmitted after 200 ms
	listeners map[string]*listener
	up        map[string]bool // by IP: the host has power
	conns     map[*conn]struct{}
	opened    uint64
}

// path is one direction between two hosts, by IP.
type path struct{ from, to string }

func newFabric(seed uint64) *fabric {
	return &fabric{
		seed:      seed,
		changed:   make(chan struct{}),
		cut:       map[path]int{},
		slow:      map[path]time.Duration{},
		lossy:     map[path]int{},
		listeners: map[string]*listener{},
		up:        map[string]bool{},
		conns:     map[*conn]struct{}{},
	}
}

// update runs change under the lock and wakes all blocked dials and reads.
func (f *fabric) update(change func()) {
	f.mu.Lock()
	change()
	close(f.changed)
	f.changed = make(chan struct{})
	conns := make([]*conn, 0, len(f.conns))
	for c := range f.conns {
		conns = append(conns, c)
	}
	f.mu.Unlock()

	for _, c := range conns {
		c.in.wakeReader()
	}
}

// isOpen reports whether the path currently delivers segments.
func (f *fabric) isOpen(p path) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isOpenLocked(p)
}

func (f *fabric) isOpenLocked(p path) bool {
	return p.from == p.to || f.cut[p] == 0 && f.up[p.to]
}

// latency returns the delay of segment n of stream id, derived from the seed.
func (f *fabric) latency(p path, id, n uint64) time.Duration {
	if p.from == p.to {
		return 20 * time.Microsecond
	}

	h := mix(f.seed, id, n)
	d := 150*time.Microsecond + time.Duration(h%2000)*time.Microsecond
	f.mu.Lock()
	defer f.mu.Unlock()

	d += f.slow[p]/2 + time.Duration(float64(f.slow[p])*float64(h>>11%1000)/1000)
	if int(h>>32%100) < f.lossy[p] {
		d += 200 * time.Millisecond // Linux's minimum retransmission timeout (TCP_RTO_MIN)
	}

	return d
}

// mix hashes values with the finalizer of splitmix64.
func mix(values ...uint64) uint64 {
	x := uint64(0x9e3779b97f4a7c15)
	for _, v := range values {
		x ^= v
		x += 0x9e3779b97f4a7c15
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		x ^= x >> 31
	}

	return x
}

// run checks connections periodically until ctx is done.
func (f *fabric) run(ctx context.Context) {
	tick := time.NewTicker(connCheckInterval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		f.mu.Lock()
		conns := make([]*conn, 0, len(f.conns))
		for c := range f.conns {
			conns = append(conns, c)
		}
		f.mu.Unlock()

		for _, c := range conns {
			c.checkLiveness()
		}
	}
}

// listen opens a port for proc.
func (f *fabric) listen(proc *process, addr string) (net.Listener, error) {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}

	at := net.JoinHostPort(proc.host.ip, port)
	ln := &listener{
		fabric: f,
		proc:   proc,
		addr:   tcpAddr(at),
		conns:  make(chan *conn, backlog),
		closed: make(chan struct{}),
	}

	var taken bool
	f.update(func() {
		_, taken = f.listeners[at]
		if !taken {
			f.listeners[at] = ln
		}
	})
	if taken {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}

	return ln, nil
}

// dial connects proc to addr. It blocks while the path is cut.
func (f *fabric) dial(ctx context.Context, proc *process, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}

	if host == "127.0.0.1" {
		host = proc.host.ip
	}

	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{
			Op:   "dial",
			Net:  "tcp",
			Addr: tcpAddr(addr),
			Err:  err,
		}
	}

	forward := path{proc.host.ip, host}
	back := path{host, proc.host.ip}
	for {
		if proc.isDead() {
			return fail(net.ErrClosed)
		}

		f.mu.Lock()
		f.opened++
		id := f.opened
		changed := f.changed
		open := f.isOpenLocked(forward) && f.isOpenLocked(back)
		ln := f.listeners[net.JoinHostPort(host, port)]
		f.mu.Unlock()
		if open {
			select {
			case <-time.After(f.latency(forward, id, 0) + f.latency(back, id, 1)):
			case <-ctx.Done():
				return fail(ctx.Err())
			}

			if ln == nil {
				return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
			}

			a, b := f.newConnPair(proc, ln, id)
			select {
			case ln.conns <- b:
				return a, nil
			case <-ln.closed:
				return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
			default: // the backlog is full: the segment is dropped
			}
		}

		select {
		case <-changed:
		case <-time.After(time.Second):
		case <-ctx.Done():
			return fail(ctx.Err())
		}
	}
}

// newConnPair returns the client's and the server's end of a new connection.
func (f *fabric) newConnPair(proc *process, ln *listener, id uint64) (*conn, *conn) {
	localAddr := fmt.Sprintf("%s:%d", proc.host.ip, 32768+id%28000)
	forward := newStream(f, path{proc.host.ip, ln.proc.host.ip}, 2*id)
	back := newStream(f, path{ln.proc.host.ip, proc.host.ip}, 2*id+1)

	a := &conn{
		fabric: f,
		proc:   proc,
		in:     back,
		out:    forward,
		local:  tcpAddr(localAddr),
		remote: ln.addr,
	}

	b := &conn{
		fabric: f,
		proc:   ln.proc,
		in:     forward,
		out:    back,
		local:  ln.addr,
		remote: tcpAddr(localAddr),
	}
	a.peer = b
	b.peer = a
	f.mu.Lock()
	defer f.mu.Unlock()

	f.conns[a], f.conns[b] = struct{}{}, struct{}{}
	return a, b
}

// reset breaks all connections between two hosts, like a firewall that loses its state.
func (f *fabric) reset(a, b string) {
	f.forEachConn(func(c *conn) {
		if p := c.out.path; p == (path{a, b}) || p == (path{b, a}) {
			c.fail(syscall.ECONNRESET)
		}
	})
}

// closeSockets closes a dead process's listeners and connections. Peers see a reset if the host still has power.
func (f *fabric) closeSockets(proc *process) {
	f.update(func() {
		for at, ln := range f.listeners {
			if ln.proc == proc {
				delete(f.listeners, at)
				ln.once.Do(func() { close(ln.closed) })
			}
		}
	})
	f.forEachConn(func(c *conn) {
		if c.proc == proc {
			c.fail(net.ErrClosed)
		}
	})
}

func (f *fabric) forEachConn(do func(*conn)) {
	f.mu.Lock()
	conns := make([]*conn, 0, len(f.conns))
	for c := range f.conns {
		conns = append(conns, c)
	}
	f.mu.Unlock()

	for _, c := range conns {
		do(c)
	}
}

type listener struct {
	fabric *fabric
	proc   *process
	addr   tcpAddr
	conns  chan *conn
	closed chan struct{}
	once   sync.Once
}

func (ln *listener) Accept() (net.Conn, error) {
	select {
	case <-ln.closed:
		return nil, net.ErrClosed
	default:
	}

	select {
	case c := <-ln.conns:
		return c, nil
	case <-ln.closed:
		return nil, net.ErrClosed
	}
}

func (ln *listener) Close() error {
	ln.fabric.update(func() {
		if ln.fabric.listeners[string(ln.addr)] == ln {
			delete(ln.fabric.listeners, string(ln.addr))
		}
	})
	ln.once.Do(func() { close(ln.closed) })
	for {
		select {
		case c := <-ln.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}

func (ln *listener) Addr() net.Addr { return ln.addr }

type tcpAddr string

func (tcpAddr) Network() string  { return "tcp" }
func (a tcpAddr) String() string { return string(a) }
