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
	"math"
	"path/filepath"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
)

// CheckReadable returns NotImplemented if a log with this configuration cannot be read.
func CheckReadable(cfg container.LogConfig) error {
	disabled, _ := strconv.ParseBool(cfg.Config["cache-disabled"]) // false if unset
	if cfg.Type == driverJSON || cfg.Type == driverLocal || logship.IsDriver(cfg.Type) && !disabled {
		return nil
	}
	return ledger.Errorf(errdefs.ErrNotImplemented, "configured logging driver does not support reading")
}

// Read calls each for the lines of the named container's log that o selects. With o.Follow it continues until the
// container exits. Otherwise it reads what the log held when Read was called.
func Read(
	ctx context.Context,
	containers *ledger.Ledger,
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

	if err := CheckReadable(c.HostConfig.LogConfig); err != nil {
		return err
	}

	var exited <-chan engine.WaitResult
	if o.Follow && c.Running() {
		// Wait fires at once if the container has just exited, so the exit cannot be missed.
		waitCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		exited, err = containers.Wait(waitCtx, c.ID, container.WaitConditionNotRunning)
		if err != nil {
			return err
		}
	}

	r := &reader{path: c.LogPath(), opts: o, onLine: each}
	defer r.close()
	return r.run(ctx, exited)
}

// reader reads a log while the shim writes and rotates it.
type reader struct {
	path   string
	opts   engine.LogOptions
	onLine func(engine.LogLine) error
	onIdle func() error // optional; called whenever the reader has caught up

	file     *logFile
	br       *bufio.Reader
	decoder  shimdata.Decoder
	partial  []byte // start of an incomplete entry
	offset   int64  // bytes read from file
	entryEnd int64  // offset after the last complete entry
	skip     int    // entries to skip before the tail starts

	end position // where a read that does not follow the log stops; zero while following
}

var errPastUntil = errors.New("past the last line that was asked for")

// run reads the log. If exited is not nil, it follows the log until that channel fires.
func (r *reader) run(ctx context.Context, exited <-chan engine.WaitResult) error {
	if exited == nil {
		// A container may write faster than its log is read, so the end of the log may never be reached.
		if found, err := r.markEnd(); err != nil || !found {
			return err
		}
	}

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
		case <-exited: // the log is complete before an exit is published, so one more pass is enough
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

// markEnd makes the reader stop where the log ends now. It reports whether the log has a file.
func (r *reader) markEnd() (found bool, err error) {
	files, err := r.listFiles()
	if err != nil || len(files) == 0 {
		return false, err
	}

	f, err := r.openFile(files[0])
	if err != nil || f == nil {
		return false, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return false, err
	}

	r.end = position{File: f.id, Offset: info.Size()}
	if f.compressed { // it never grows, and its size is not that of its text
		r.end.Offset = math.MaxInt64
	}
	return true, nil
}

// bytesToRead returns how much of a file's text lies before the marked end.
func (r *reader) bytesToRead(f *logFile) int64 {
	if f.id == r.end.File {
		return r.end.Offset
	}
	return math.MaxInt64
}

// filesToRead lists the log's files, newest first, without those that were begun after the marked end.
func (r *reader) filesToRead() ([]fileRef, error) {
	files, err := r.listFiles()
	if err != nil || r.end.File == "" {
		return files, err
	}

	last := indexOfFile(files, r.end.File)
	if last < 0 { // rotation has deleted it, and all older files before it
		return nil, nil
	}
	return files[last:], nil
}

// seekTail positions the reader at the last n entries, if the log has that many. The file stays open after counting,
// so a rotation that deletes it cannot shorten the tail.
func (r *reader) seekTail(n int) error {
	files, err := r.filesToRead()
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

		count, err := f.countEntries(r.bytesToRead(f))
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

// readAvailable reads all new entries, across any rotations since the last call.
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

	if !r.file.compressed && info.Size() < r.offset { // truncated, as with max-file=1
		if _, err := r.file.Seek(0, io.SeekStart); err != nil {
			return err
		}

		r.br.Reset(r.file)
		r.partial = nil
		r.offset = 0
		r.entryEnd = 0
	}

	for {
		// Check for a rotation before reading. A file is complete once it is renamed, so no entry is missed.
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

// readToEOF emits the remaining complete entries of the open file.
func (r *reader) readToEOF(ctx context.Context) error {
	limit := r.bytesToRead(r.file)
	for {
		b, err := r.br.ReadSlice('\n')
		r.offset += int64(len(b))
		r.partial = append(r.partial, b...)
		switch {
		case r.offset > limit:
			return nil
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
		case errors.Is(err, io.EOF), r.file.compressed: // treat corrupt compressed data as EOF
			return nil
		default:
			return err
		}
	}
}

// emitEntry passes an entry to onLine if the options select it. It skips malformed entries, which a full disk or a
// power failure can leave.
func (r *reader) emitEntry(b []byte) error {
	if r.skip > 0 {
		r.skip--
		return nil
	}

	e, ok := r.decoder.Entry(b)
	if !ok {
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

	return r.onLine(engine.LogLine{
		Stream:  e.Stream,
		Time:    e.Time,
		Line:    e.Line(),
		Attrs:   decodeAttrs(e.Attrs),
		Partial: engine.PartialLine(e.Partial),
	})
}

// decodeAttrs returns nil if the attributes are absent or malformed.
func decodeAttrs(raw json.RawMessage) map[string]string {
	if len(raw) == 0 {
		return nil
	}

	var attrs map[string]string
	if json.Unmarshal(raw, &attrs) != nil {
		return nil
	}
	return attrs
}

// position is a place in a log that stays valid across rotation and compression. It is stored as JSON.
type position struct {
	File   shimdata.Identity
	Offset int64 // uncompressed bytes
}

// position returns the position after the last entry read.
func (r *reader) position() position { return position{r.file.id, r.entryEnd} }

// seekTo moves to p. If p no longer exists, it reports lost and leaves the reader at the start of the log.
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
	if errors.Is(err, io.EOF) { // truncated, as with max-file=1
		err = f.rewind()
		if err == nil {
			r.br.Reset(f.text)
			r.offset, r.entryEnd = 0, 0
		}

		return true, err
	}

	return false, err
}
