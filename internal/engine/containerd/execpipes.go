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

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/escape"
)

// drainIdleTimeout is how long the output of a command that has ended may be silent before it counts as over although
// somebody, such as a process that it left behind, still holds it open. Docker waits as long.
const drainIdleTimeout = 2 * time.Second

// errStdinClosed says that a client sends no more, which was passed on.
var errStdinClosed = errors.New("the client sends no more")

// execPipes are the FIFOs between a command's shim and this process. Output is always read, also when nobody wants it: the
// command would block otherwise.
type execPipes struct {
	dir       string
	tty       bool
	paths     map[string]string
	stdin     *os.File   // nil: none
	writers   []*os.File // keep the readers from seeing an end until the shim has opened its ends
	readers   []*os.File
	clients   []*clientWriter
	copies    sync.WaitGroup
	exited    atomic.Bool // the command has; readers give up when it is silent
	closeOnce sync.Once
}

// clientWriter writes to a client until that fails or the client has left.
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

// openPipes makes FIFOs in a new folder for the streams that are wanted and starts to copy output. A terminal has one
// output.
func openPipes(dir string, tty bool, s engine.Streams) (_ *execPipes, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	p := &execPipes{dir: dir, tty: tty, paths: map[string]string{}}
	defer func() {
		if err != nil {
			p.close()
		}
	}()

	mkfifo := func(name string) (string, error) {
		path := filepath.Join(dir, name)
		p.paths[name] = path
		return path, syscall.Mkfifo(path, 0o600)
	}

	if s.Stdin != nil {
		path, err := mkfifo("stdin")
		if err != nil {
			return nil, err
		}

		// For reading, too: so it opens before the shim has its end, and a write never fails for want of a reader.
		p.stdin, err = os.OpenFile(path, os.O_RDWR|syscall.O_NONBLOCK, 0)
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

		path, err := mkfifo(out.name)
		if err != nil {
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
		p.copies.Go(func() { p.copyOutput(to, r) })
	}

	return p, nil
}

func (p *execPipes) copyOutput(to *clientWriter, r *os.File) {
	buf := make([]byte, 32<<10)
	for {
		if p.exited.Load() {
			_ = r.SetReadDeadline(time.Now().Add(drainIdleTimeout))
		}

		n, err := r.Read(buf)
		_, _ = to.Write(buf[:n]) // never fails
		if err != nil {
			return
		}
	}
}

// closeWriters is called when the shim has opened its ends.
func (p *execPipes) closeWriters() {
	for _, w := range p.writers {
		w.Close()
	}
	p.writers = nil
}

// copyInput passes a client's input on. It returns nil after the detach keys of a terminal, errStdinOver if the input is
// over and, as there is no terminal, was closed for the command, and another error if the client has gone.
func (p *execPipes) copyInput(r io.Reader, keys []byte, closeStdin func()) error {
	if p.tty {
		_, err := io.Copy(p.stdin, escape.NewReader(r, keys))
		if errors.Is(err, escape.ErrDetached) {
			return nil
		}

		if err == nil {
			err = io.EOF
		}

		return err
	}

	// Not by splice, which would need both ends to be files: the client's bytes may be buffered.
	_, _ = io.Copy(struct{ io.Writer }{p.stdin}, r) // the command reads no more: its end will be seen
	p.stdin.Close()
	closeStdin()
	return errStdinClosed
}

// detachClient ends the client's part; the command goes on.
func (p *execPipes) detachClient() {
	for _, client := range p.clients {
		client.detached.Store(true)
	}
}

// drain waits for the output of a command that has ended.
func (p *execPipes) drain() {
	p.exited.Store(true)
	for _, r := range p.readers {
		_ = r.SetReadDeadline(time.Now().Add(drainIdleTimeout))
	}
	p.copies.Wait()
}

// close lets go of everything.
func (p *execPipes) close() {
	p.closeOnce.Do(func() {
		p.closeWriters()
		for _, r := range p.readers {
			r.Close()
		}

		if p.stdin != nil {
			p.stdin.Close()
		}

		os.RemoveAll(p.dir)
	})
}
