package dnsprocess

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// silenceSeconds is how long a server may take to respond before it is killed.
const silenceSeconds = 20

var errServerEnded = errors.New(Name + " has ended or does not respond")

// serverProcess is the daemon's handle on a server.
type serverProcess struct {
	*channel
	process *os.Process
	acks    chan struct{}
	ended   chan struct{} // closed when readReplies returns

	needsSuccessor atomic.Bool
}

func newServerProcess(c *channel, process *os.Process) *serverProcess {
	return &serverProcess{
		channel: c,
		process: process,
		acks:    make(chan struct{}, 1),
		ended:   make(chan struct{}),
	}
}

// findServer connects to the server that listens at socket. It returns nil if there is none.
func findServer(socket string) *serverProcess {
	dial := func(addr *net.UnixAddr) (*net.UnixConn, error) { return net.DialUnix("unix", nil, addr) }
	conn, err := openUnixSocket(socket, dial)
	if err != nil {
		return nil
	}

	pid, err := identifyPeer(conn)
	if err != nil {
		conn.Close()
		return nil
	}

	process, _ := os.FindProcess(pid) // never fails on Linux
	return newServerProcess(newChannel(conn), process)
}

// spawnServer starts a server in the host's network namespace.
func spawnServer(cfg Config) (*serverProcess, error) {
	c, serverEnd, err := newChannelPair()
	if err != nil {
		return nil, err
	}
	defer serverEnd.Close()

	cmd := &exec.Cmd{
		Path:        cfg.program,
		Args:        []string{Name, Arg},
		Env:         append(os.Environ(), socketVariable+"="+cfg.Socket),
		Stderr:      os.Stderr,
		ExtraFiles:  []*os.File{serverEnd},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cfg.Host.Do(cmd.Start); err != nil {
		c.conn.Close()
		return nil, err
	}

	go func() { _ = cmd.Wait() }() // the end of the connection reports an exit
	return newServerProcess(c, cmd.Process), nil
}

func (p *serverProcess) kill() {
	_ = p.process.Kill() // it may have exited
	p.conn.Close()
}

// killIfSilent kills the server unless responded is called within silenceSeconds. It counts single seconds, so that
// the time for which the daemon itself was suspended does not count against the server.
func (p *serverProcess) killIfSilent() (responded func()) {
	done := make(chan struct{})
	go func() {
		for range silenceSeconds {
			select {
			case <-time.After(time.Second):
			case <-done:
				return
			}
		}
		p.kill()
	}()

	return func() { close(done) }
}

// readReplies reads from the server until the connection ends. onCatchUp must not block.
func (p *serverProcess) readReplies(onCatchUp func(catchUp)) {
	defer close(p.ended)

	for {
		var r reply
		if p.receive(&r) != nil {
			return
		}

		if r.CatchUp != nil {
			onCatchUp(*r.CatchUp)
		} else {
			p.needsSuccessor.Store(r.NeedsSuccessor)
			wait.Wake(p.acks)
		}
	}
}

// apply waits until u is in force. After an error the server is dead, so that it cannot serve outdated names.
func (p *serverProcess) apply(u update) error {
	defer p.killIfSilent()()

	if err := p.sendUpdate(u); err != nil {
		p.kill()
		return fmt.Errorf("%w: %w", errServerEnded, err)
	}

	select {
	case <-p.acks:
		return nil
	case <-p.ended:
		p.kill()
		return errServerEnded
	}
}

// Stop ends the server that listens at socket, if any, and removes the socket. No [Supervisor] may be open.
func Stop(socket string) error {
	if p := findServer(socket); p != nil {
		defer p.conn.Close()
		defer p.killIfSilent()()

		_ = p.process.Kill()               // it may have exited
		_, _ = io.Copy(io.Discard, p.conn) // ends with the process
	}

	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
