// Package logs parses containers' log options, reads their log files and forwards the lines to log servers.
//
// It never writes a log: the container's shim does that, in the format of package shimdata, and may rotate and compress
// the files while they are being read. The protocols of log servers are in package logship.
package logs

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
)

// Containers is the part of [ledger.Ledger] needed to find a log and to learn when it is complete.
type Containers interface {
	Find(name string) (*ledger.Container, error)
	Wait(ctx context.Context, name string, on container.WaitCondition) (<-chan engine.WaitResult, error)
}

// Read calls each for the lines of the named container's log that o selects. With o.Follow it continues until the
// container exits.
func Read(
	ctx context.Context,
	containers Containers,
	name string,
	o engine.LogOptions,
	each func(engine.LogLine) error,
) error {
	if !o.Stdout && !o.Stderr {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "Bad parameters: you must choose at least one stream")
	}

	c, err := containers.Find(name)
	if err != nil {
		return err
	}

	cfg := c.HostConfig.LogConfig
	cached := logship.Is(cfg.Type) && cfg.Config["cache-disabled"] != "true"
	if cfg.Type != driverJSON && cfg.Type != driverLocal && !cached {
		return ledger.Errorf(errdefs.ErrNotImplemented, "configured logging driver does not support reading")
	}

	var exited <-chan engine.WaitResult
	if o.Follow && c.Running() {
		// From here on an end is not missed; if it has come already, the wait says so at once.
		wctx, cancel := context.WithCancel(ctx)
		defer cancel()
		exited, err = containers.Wait(wctx, c.ID, container.WaitConditionNotRunning)
		if err != nil {
			return err
		}
	}

	r := &reader{path: c.LogPath(), opts: o, onLine: each}
	defer r.close()
	return r.run(ctx, exited)
}

// reader reads a log that its shim writes, and may rotate, meanwhile.
type reader struct {
	path   string
	opts   engine.LogOptions
	onLine func(engine.LogLine) error
	onIdle func() error // unless nil, called when all that is there was read

	file     *logFile
	br       *bufio.Reader
	partial  []byte // of an entry whose end is not there yet
	offset   int64  // bytes of file
	entryEnd int64  // of them, those of whole entries
	skip     int    // entries before the tail
}

var errPastUntil = errors.New("past the last line that was asked for")

func (r *reader) run(ctx context.Context, exited <-chan engine.WaitResult) error {
	if r.opts.Tail >= 0 {
		if err := r.seekTail(r.opts.Tail); err != nil {
			return err
		}
	}

	var watch *dirWatch
	if exited != nil {
		var err error
		watch, err = newDirWatch(filepath.Dir(r.path))
		if err != nil {
			return err
		}
		defer watch.close()
	}

	for done := exited == nil; ; {
		if err := r.readAvailable(ctx); err != nil {
			return ignorePastUntil(err)
		}

		if r.onIdle != nil {
			if err := r.onIdle(); err != nil {
				return err
			}
		}

		if done {
			return nil
		}

		select {
		case <-exited: // the log was complete before the container counted as ended: one more look is enough
			done = true
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		case <-watch.changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// seekTail opens the file in which the last n entries begin, if there are more than those. It is open from when its entries
// were counted: that a rotation discards it, or ones before it, takes nothing from the tail.
func (r *reader) seekTail(n int) error {
	files, err := r.listFiles()
	if err != nil {
		return err
	}

	for _, file := range files {
		f, err := r.openFile(file)
		if err != nil {
			return err
		}
		if f == nil {
			return nil
		}

		count, err := f.countEntries()
		if err == nil && count >= n {
			err = f.rewind()
			if err == nil {
				r.setFile(f)
				r.skip = count - n
				return nil
			}
		}

		f.Close()
		if err != nil {
			return err
		}

		n -= count
	}

	return nil
}

func ignorePastUntil(err error) error {
	if errors.Is(err, errPastUntil) {
		return nil
	}
	return err
}

func (r *reader) setFile(f *logFile) {
	r.close()
	r.file = f
	r.br = bufio.NewReaderSize(f.text, 64<<10)
	r.partial = nil
	r.offset = 0
	r.entryEnd = 0
}

func (r *reader) close() {
	if r.file != nil {
		r.file.Close()
	}
}

// readAvailable reads what came since, through the files that a rotation left in between.
func (r *reader) readAvailable(ctx context.Context) error {
	if r.file == nil {
		if ok, err := r.openNext(); err != nil || !ok {
			return err
		}
	}

	info, err := r.file.Stat()
	if err != nil {
		return err
	}

	if !r.file.compressed && info.Size() < r.offset { // emptied in place
		if _, err := r.file.Seek(0, io.SeekStart); err != nil {
			return err
		}

		r.br.Reset(r.file)
		r.partial = nil
		r.offset = 0
		r.entryEnd = 0
	}

	for {
		// What is written to a file ends before it is renamed: whoever has seen it renamed reads it to its end.
		newest, err := r.identity(0)
		if err != nil {
			return err
		}
		if err := r.readToEOF(ctx); err != nil {
			return err
		}
		if newest == r.file.id {
			return nil
		}

		ok, err := r.openNext()
		if err != nil || !ok {
			return err
		}
	}
}

// readToEOF reads the open file to its present end.
func (r *reader) readToEOF(ctx context.Context) error {
	for {
		b, err := r.br.ReadSlice('\n')
		r.offset += int64(len(b))
		r.partial = append(r.partial, b...)
		switch {
		case err == nil:
			r.entryEnd = r.offset
			if err := r.emitEntry(r.partial); err != nil {
				return err
			}

			r.partial = r.partial[:0]
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		case errors.Is(err, bufio.ErrBufferFull):
		case errors.Is(err, io.EOF), r.file.compressed: // a compressed file that is damaged ends where it is
			return nil
		default:
			return err
		}
	}
}

// emitEntry passes one line of the file on, if it was asked for. What is not an entry is skipped: a full disk or a power
// cut may leave half of one.
func (r *reader) emitEntry(b []byte) error {
	if r.skip > 0 {
		r.skip--
		return nil
	}

	var e shimdata.Entry
	if json.Unmarshal(b, &e) != nil {
		return nil
	}
	if !r.opts.Until.IsZero() && e.Time.After(r.opts.Until) {
		return errPastUntil
	}
	if !r.opts.Since.IsZero() && e.Time.Before(r.opts.Since) {
		return nil
	}
	if e.Stream == "stdout" && !r.opts.Stdout || e.Stream == "stderr" && !r.opts.Stderr {
		return nil
	}

	line := engine.LogLine{Stream: e.Stream, Time: e.Time, Line: []byte(e.Log)}
	if len(e.Attrs) > 0 && json.Unmarshal(e.Attrs, &line.Attrs) != nil {
		line.Attrs = nil
	}

	return r.onLine(line)
}

// position is a place in a log that stays the same when its files are renamed and compressed.
type position struct {
	File   shimdata.Identity
	Offset int64 // in bytes of text
}

// position is after the entry that was read last.
func (r *reader) position() position { return position{r.file.id, r.entryEnd} }

// seekTo goes to a position; lost says that it is not there any more, and that the log's beginning is taken instead.
func (r *reader) seekTo(p position) (lost bool, err error) {
	if p.File == "" {
		return false, nil
	}

	files, err := r.listFiles()
	if err != nil {
		return false, err
	}

	i := indexOfFile(files, p.File)
	if i < 0 {
		return true, nil
	}

	f, err := r.openFile(files[i])
	if err != nil || f == nil {
		return f == nil, err
	}

	r.setFile(f)
	r.offset, err = io.CopyN(io.Discard, r.br, p.Offset)
	r.entryEnd = r.offset
	if errors.Is(err, io.EOF) { // emptied in place
		err = f.rewind()
		if err == nil {
			r.br.Reset(f.text)
			r.offset, r.entryEnd = 0, 0
		}

		return true, err
	}

	return false, err
}
