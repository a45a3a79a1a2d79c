package wire

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// The sockets between the daemon and BuildKit's process, in a directory that only root can enter.
const (
	SocketControl    = "control"    // BuildKit serves its gRPC API
	SocketSessions   = "sessions"   // BuildKit takes a session's header, answers with a byte, and calls the session
	SocketContainerd = "containerd" // the daemon serves content, snapshots, leases, images and diffs
	SocketCalls      = "calls"      // the daemon answers one [Call] on each connection
)

// acceptPause is the wait after a failure to accept, as when the process is out of file descriptors.
const acceptPause = 100 * time.Millisecond

// SocketDir is the directory of those sockets.
type SocketDir string

// Path returns the path of a socket.
func (d SocketDir) Path(name string) string { return filepath.Join(string(d), name) }

// Listen replaces a socket. Closing it leaves the file, which may be a successor's by then.
func (d SocketDir) Listen(name string) (net.Listener, error) {
	if err := os.Remove(d.Path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: d.Path(name), Net: "unix"})
	if err != nil {
		return nil, err
	}

	l.SetUnlinkOnClose(false)
	return l, nil
}

// Dial connects to a socket.
func (d SocketDir) Dial(ctx context.Context, name string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", d.Path(name))
}

// AcceptAll passes on each connection until l is closed.
func AcceptAll(l net.Listener, onConn func(net.Conn)) {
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

// FileConn is a connection that can carry an open file beside its data.
type FileConn struct {
	*net.UnixConn
	// ToSend, if set, goes out with the next write.
	ToSend *os.File
	// Received is the file that has arrived, if any. Closing the connection closes it.
	Received *os.File
}

func (c *FileConn) Write(b []byte) (int, error) {
	if c.ToSend == nil || len(b) == 0 {
		return c.UnixConn.Write(b)
	}

	// Unlike Write, WriteMsgUnix may send only a part of its data.
	if _, _, err := c.WriteMsgUnix(b[:1], unix.UnixRights(int(c.ToSend.Fd())), nil); err != nil {
		return 0, err
	}

	c.ToSend = nil
	n, err := c.UnixConn.Write(b[1:])
	return n + 1, err
}

func (c *FileConn) Read(b []byte) (int, error) {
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

	c.Received = os.NewFile(uintptr(fds[0]), "received")
	return n, nil
}

// Close closes the connection and the received file.
func (c *FileConn) Close() error {
	if c.Received != nil {
		_ = c.Received.Close() // it was only held open
	}
	return c.UnixConn.Close()
}
