package proxy

import (
	"cmp"
	"io"
	"net"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a TCP connection whose reads and writes do not enter the runtime's state for system calls. They never
// block, but one that carries a packet through the kernel takes long enough for the runtime to wake another thread.
type socket struct {
	net.Conn
	raw     syscall.RawConn
	in, out transfer
	peek    struct {
		probe func(fd uintptr) // sets quiet
		quiet bool
	}
}

// transfer is the read or write in progress on a socket.
type transfer struct {
	mu      sync.Mutex
	trap    uintptr
	flags   uintptr
	attempt func(fd uintptr) bool // try, bound once to save an allocation for each call
	buf     []byte
	done    int
	err     error
}

func newSocket(conn *net.TCPConn) *socket {
	s := &socket{Conn: conn}
	s.raw, _ = conn.SyscallConn() // fails only for nil
	s.in = transfer{trap: unix.SYS_RECVFROM, attempt: s.in.try}
	s.out = transfer{trap: unix.SYS_SENDTO, flags: unix.MSG_NOSIGNAL, attempt: s.out.try}
	s.peek.probe = func(fd uintptr) { s.peek.quiet = isQuiet(fd) }
	return s
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.in.run("read", s.raw.Read, p)
	if n == 0 && err == nil && len(p) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (s *socket) Write(p []byte) (int, error) { return s.out.run("write", s.raw.Write, p) }

// run transfers p, calling poll to wait for the socket. Its errors have the form that net/http looks for.
func (t *transfer) run(op string, poll func(func(uintptr) bool) error, p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.buf, t.done, t.err = p, 0, nil
	err := poll(t.attempt)
	t.buf = nil

	if err := cmp.Or(err, t.err); err != nil {
		return t.done, &net.OpError{Op: op, Net: "tcp", Err: err}
	}
	return t.done, nil
}

// try reports whether the transfer has ended. A read ends with its first bytes, and a write with its last.
func (t *transfer) try(fd uintptr) bool {
	for t.done < len(t.buf) {
		rest, size := unsafe.Pointer(&t.buf[t.done]), len(t.buf)-t.done
		n, _, errno := unix.RawSyscall6(t.trap, fd, uintptr(rest), uintptr(size), t.flags, 0, 0)
		if errno == unix.EAGAIN {
			return false
		}
		if errno != 0 {
			t.err = errno
			break
		}

		t.done += int(n)
		if t.trap == unix.SYS_RECVFROM {
			break
		}
	}
	return true
}

// sendNow writes as much of p as the socket takes without waiting.
func sendNow(fd uintptr, p []byte) (int, error) {
	t := transfer{trap: unix.SYS_SENDTO, flags: unix.MSG_NOSIGNAL, buf: p}
	t.try(fd)
	return t.done, t.err
}

// isQuiet reports whether a socket is open and has nothing to read.
func isQuiet(fd uintptr) bool {
	probe := transfer{trap: unix.SYS_RECVFROM, flags: unix.MSG_PEEK, buf: make([]byte, 1)}
	return !probe.try(fd)
}

// isQuiet reports whether a read would wait. It allocates nothing.
func (s *socket) isQuiet() bool {
	s.peek.quiet = false
	_ = s.raw.Control(s.peek.probe) // on a closed connection, a read does not wait
	return s.peek.quiet
}
