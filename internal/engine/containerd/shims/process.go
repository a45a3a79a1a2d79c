package shims

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/ttrpc"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/timerslack"
)

const (
	shutdownTimeout = 3 * time.Second
	maxShimProcs    = 4 // as with containerd; each costs memory and wake-ups
)

// spawnShim starts a shim, whose socket accepts connections at once. stop makes it exit if it has no tasks, and so does
// the daemon's death.
func (c *Config) spawnShim() (socket string, stop func(), err error) {
	name := "shim-" + rand.Text()
	socket = filepath.Join(c.socketsDir(), name)

	listener, err := listenFile(socket)
	if err != nil {
		return "", nil, err
	}
	defer listener.Close()

	lease, err := c.startProcess(name, listener)
	if err != nil {
		return "", nil, errors.Join(err, os.Remove(socket))
	}

	return socket, func() {
		// During a downgrade, the program may be one that ignores the lease.
		if conn, err := dialShim(socket); err == nil {
			requestShutdown(taskapi.NewTTRPCTaskClient(conn))
			conn.Close()
		}

		lease.Close()
		_ = os.Remove(socket) // or else the next daemon does
	}, nil
}

// startProcess runs the shim's program as containerd would, and returns its lease; see [shimdata.LeaseVariable].
func (c *Config) startProcess(name string, listener *os.File) (lease *os.File, err error) {
	// The shim reopens the FIFO for writing. With O_RDWR, that does not block if the daemon has died.
	stderr, err := os.OpenFile(c.logPath(), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer stderr.Close()

	stdin, lease, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close()

	cmd := exec.Command(c.Program, "-namespace", c.Namespace, "-id", name)
	cmd.Dir = c.socketsDir()
	cmd.Env = append(os.Environ(), "TTRPC_ADDRESS="+c.Events, shimdata.LeaseVariable+"=1")
	cmd.Env = append(cmd.Env, fmt.Sprint("GOMAXPROCS=", min(maxShimProcs, runtime.NumCPU())))
	cmd.Env = append(cmd.Env, "TMPDIR="+c.State) // each exec needs a file, also when the disk is full
	cmd.Stdin = stdin
	cmd.Stderr = stderr
	cmd.ExtraFiles = []*os.File{listener}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := timerslack.Without(cmd.Start); err != nil {
		return nil, errors.Join(err, lease.Close())
	}

	go reapProcess(cmd)
	return lease, nil
}

// reapProcess waits for cmd. It polls a pidfd first, because Wait alone would occupy a thread for each shim.
func reapProcess(cmd *exec.Cmd) {
	defer func() { _ = cmd.Wait() }() // a shim's death shows in its connections

	fd, err := unix.PidfdOpen(cmd.Process.Pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return
	}

	pidfd := os.NewFile(uintptr(fd), "pidfd")
	defer pidfd.Close()

	if conn, err := pidfd.SyscallConn(); err == nil {
		_ = conn.Read(func(fd uintptr) bool {
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			return ready > 0 || err != nil
		})
	}
}

// listenFile returns a listening socket that stays at path when it is closed.
func listenFile(path string) (*os.File, error) {
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	defer listener.Close()

	file, err := listener.File()
	listener.SetUnlinkOnClose(err != nil)
	return file, err
}

func dialShim(socket string, opts ...ttrpc.ClientOpts) (*ttrpc.Client, error) {
	conn, err := net.DialTimeout("unix", socket, queryTimeout)
	if err != nil {
		return nil, err
	}
	return ttrpc.NewClient(conn, opts...), nil
}

// requestShutdown makes a shim exit if it has no tasks.
func requestShutdown(api taskapi.TTRPCTaskService) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()

	_, _ = api.Shutdown(ctx, &taskapi.ShutdownRequest{}) // it may exit before it responds
}

// createFIFO creates a FIFO, unless path exists.
func createFIFO(path string) error {
	if err := syscall.Mkfifo(path, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create the FIFO %s: %w", path, err)
	}
	return nil
}

// forwardLog logs the lines that shims write to a FIFO, until stop is called.
func forwardLog(path string, log *slog.Logger) (stop func(), err error) {
	fifo, err := os.OpenFile(path, os.O_RDWR, 0) // never at EOF
	if err != nil {
		return nil, err
	}

	go func() {
		reader := bufio.NewReader(fifo)
		for {
			line, _, err := reader.ReadLine()
			if err != nil {
				return
			}

			// A response is lost whenever a task is deleted during another call.
			if text := string(line); !strings.Contains(text, "failed sending message on channel") {
				log.Warn("message from a shim", "text", text)
			}
		}
	}()

	return func() { fifo.Close() }, nil
}
