package containerd

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moby/term"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// drainIdleTimeout is how long to wait for more output after a command exits, in case a leftover process holds the
// stream open. The value is Docker's.
const drainIdleTimeout = 2 * time.Second

// errStdinClosed means that the client's input has ended and the process's stdin is closed.
var errStdinClosed = errors.New("stdin closed")

// execsDir returns the directory with a subdirectory of FIFOs for each running exec.
func (c *Config) execsDir() string { return filepath.Join(c.State, "e") }

// execPipes holds the FIFOs between the shim and the daemon for one exec. Output is read even without a client, or
// the command would block.
type execPipes struct {
	dir       string
	tty       bool
	paths     map[string]string // by stream name
	stdin     *shimdata.Stdin   // nil if not attached
	writers   []*os.File        // keep the readers from seeing EOF before the shim opens the FIFOs
	readers   []*os.File
	clients   []*clientWriter
	copies    sync.WaitGroup
	exited    atomic.Bool // once set, reads time out after drainIdleTimeout
	closeOnce sync.Once
}

// clientWriter writes to a client, and discards the data once a write has failed or the client has detached.
type clientWriter struct {
	w        io.Writer
	detached atomic.Bool
}

func (cw *clientWriter) Write(b []byte) (int, error) {
	if cw.w != nil && !cw.detached.Load() {
		if _, err := cw.w.Write(b); err != nil {
			cw.detached.Store(true)
		}
	}
	return len(b), nil
}

// openPipes creates dir with the FIFOs for an exec and starts copying output to s. A TTY has no separate stderr.
// With merge, stderr shares the FIFO and the writer of stdout.
func openPipes(dir string, tty, merge bool, s engine.Streams) (_ *execPipes, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	p := &execPipes{dir: dir, tty: tty, paths: map[string]string{}}
	defer func() {
		if err != nil {
			p.close()
		}
	}()

	if s.Stdin != nil {
		p.paths["stdin"] = filepath.Join(dir, "stdin")
		p.stdin, err = shimdata.CreateStdin(p.paths["stdin"])
		if err != nil {
			return nil, err
		}
	}

	for _, out := range []struct {
		name string
		to   io.Writer
	}{{"stdout", s.Stdout}, {"stderr", s.Stderr}} {
		if tty && out.name == "stderr" {
			continue
		}
		if merge && out.name == "stderr" {
			p.paths["stderr"] = p.paths["stdout"]
			continue
		}

		path := filepath.Join(dir, out.name)
		p.paths[out.name] = path
		if err := syscall.Mkfifo(path, 0o600); err != nil {
			return nil, err
		}

		r, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return nil, err
		}

		p.readers = append(p.readers, r)
		w, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return nil, err
		}

		p.writers = append(p.writers, w)
		to := &clientWriter{w: out.to}
		p.clients = append(p.clients, to)
		p.copies.Go(func() { _ = shimdata.Copy(to, outputReader{r, &p.exited}) }) // any error is the end
	}

	return p, nil
}

// outputReader reads a FIFO. Once the command has exited, each read waits at most drainIdleTimeout.
type outputReader struct {
	fifo   *os.File
	exited *atomic.Bool
}

func (r outputReader) Read(b []byte) (int, error) {
	if r.exited.Load() {
		_ = r.fifo.SetReadDeadline(time.Now().Add(drainIdleTimeout))
	}
	return r.fifo.Read(b)
}

// closeWriters closes the placeholder writers. Call it once the shim has opened the FIFOs.
func (p *execPipes) closeWriters() {
	for _, w := range p.writers {
		w.Close()
	}
	p.writers = nil
}

// copyInput forwards the client's input. With a TTY, it returns nil after the detach keys and an error when the
// client disconnects. Without one, it closes stdin at the end of the input and returns errStdinClosed.
func (p *execPipes) copyInput(r io.Reader, keys []byte, closeStdin func()) error {
	if p.tty {
		_, err := io.Copy(p.stdin, term.NewEscapeProxy(r, keys))
		if errors.Is(err, term.EscapeError{}) {
			return nil
		}

		if err == nil {
			err = io.EOF
		}

		return err
	}

	_, _ = io.Copy(p.stdin, r) // if the command has exited, watchExec will notice
	p.stdin.CloseWrite()
	closeStdin()
	return errStdinClosed
}

// detachClient stops writing to the client. The command keeps running.
func (p *execPipes) detachClient() {
	for _, client := range p.clients {
		client.detached.Store(true)
	}
}

// drain waits for the remaining output of a command that has exited.
func (p *execPipes) drain() {
	p.exited.Store(true)
	for _, r := range p.readers {
		_ = r.SetReadDeadline(time.Now().Add(drainIdleTimeout))
	}
	p.copies.Wait()
}

// close closes and removes the FIFOs. It is idempotent.
func (p *execPipes) close() {
	p.closeOnce.Do(func() {
		p.closeWriters()
		for _, r := range p.readers {
			r.Close()
		}

		if p.stdin != nil {
			p.stdin.Close()
		}

		for _, path := range p.paths {
			_ = syscall.Unlink(path) // much cheaper than to search the directory
		}
		_ = syscall.Rmdir(p.dir)
	})
}
