package builder

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// The sockets between the daemon and BuildKit's process, in a directory that only root can enter.
const (
	socketControl    = "control"    // BuildKit serves its gRPC API
	socketSessions   = "sessions"   // BuildKit takes a session's header, answers with a byte, and calls the session
	socketContainerd = "containerd" // the daemon serves content, snapshots, leases, images and diffs
	socketCalls      = "calls"      // the daemon answers one [call] on each connection
)

// acceptPause is the wait after a failure to accept, as when the process is out of file descriptors.
const acceptPause = 100 * time.Millisecond

// socketDir is the directory of those sockets.
type socketDir string

func (d socketDir) path(name string) string { return filepath.Join(string(d), name) }

// listen replaces a socket. Closing it leaves the file, which may be a successor's by then.
func (d socketDir) listen(name string) (net.Listener, error) {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: d.path(name), Net: "unix"})
	if err != nil {
		return nil, err
	}

	l.SetUnlinkOnClose(false)
	return l, nil
}

func (d socketDir) dial(ctx context.Context, name string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", d.path(name))
}

// acceptAll passes on each connection until l is closed.
func acceptAll(l net.Listener, onConn func(net.Conn)) {
	for {
		conn, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			time.Sleep(acceptPause)
		default:
			onConn(conn)
		}
	}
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

// fileConn is a connection that can carry an open file beside its data.
type fileConn struct {
	*net.UnixConn
	// toSend, if set, goes out with the next write.
	toSend *os.File
	// received is the file that has arrived, if any. Closing the connection closes it.
	received *os.File
}

func (c *fileConn) Write(b []byte) (int, error) {
	if c.toSend == nil || len(b) == 0 {
		return c.UnixConn.Write(b)
	}

	// Unlike Write, WriteMsgUnix may send only a part of its data.
	if _, _, err := c.WriteMsgUnix(b[:1], unix.UnixRights(int(c.toSend.Fd())), nil); err != nil {
		return 0, err
	}

	c.toSend = nil
	n, err := c.UnixConn.Write(b[1:])
	return n + 1, err
}

func (c *fileConn) Read(b []byte) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	n, controlLen, _, _, err := c.ReadMsgUnix(b, control)
	if err != nil || controlLen == 0 {
		return max(n, 0), err
	}

	messages, err := unix.ParseSocketControlMessage(control[:controlLen])
	if err != nil {
		return n, err
	}

	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return n, err
	}

	c.received = os.NewFile(uintptr(fds[0]), "received")
	return n, nil
}

func (c *fileConn) Close() error {
	if c.received != nil {
		_ = c.received.Close() // it was only held open
	}
	return c.UnixConn.Close()
}
