package main

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// terminal is the master of a process's pseudoterminal. It is safe for concurrent use.
type terminal struct {
	master *os.File
	conn   syscall.RawConn
}

// receiveTerminal takes the terminal that a runtime has sent.
func receiveTerminal(socket *runc.Socket) (*terminal, error) {
	received, err := socket.ReceiveMaster()
	if err != nil {
		return nil, err
	}
	defer received.Close()

	return newTerminal(received.Fd())
}

// newTerminal returns a terminal with a copy of a master's descriptor, which Go's poller can wait for.
func newTerminal(master uintptr) (*terminal, error) {
	if err := unix.SetNonblock(int(master), true); err != nil {
		return nil, err
	}

	fd, err := unix.FcntlInt(master, unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}

	t := &terminal{master: os.NewFile(uintptr(fd), "terminal")}
	t.conn, err = t.master.SyscallConn()
	return t, err
}

// Read returns io.EOF only after endOutput or Close: a process may close its terminal and open it again.
func (t *terminal) Read(p []byte) (n int, err error) {
	read := func(fd uintptr) bool {
		n, _ = unix.Read(int(fd), p) // EAGAIN without data, or EIO if no process has the terminal open
		return n > 0
	}

	if errors.Is(t.conn.Read(read), os.ErrDeadlineExceeded) {
		_ = t.conn.Control(func(fd uintptr) { read(fd) }) // fails after Close
	}
	if n <= 0 {
		return 0, io.EOF
	}

	return n, nil
}

// endOutput makes reads end with what has been written, even if other processes still have the terminal open.
func (t *terminal) endOutput() { _ = t.master.SetReadDeadline(time.Now()) }

func (t *terminal) Write(p []byte) (int, error) { return t.master.Write(p) }

// Close hangs up.
func (t *terminal) Close() error { return t.master.Close() }

// resize does nothing after Close.
func (t *terminal) resize(height, width uint16) (err error) {
	_ = t.conn.Control(func(fd uintptr) {
		err = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: height, Col: width})
	})
	return err
}
