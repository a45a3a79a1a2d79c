package shimdata

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unicode/utf8"
)

// maxChunk is the length at which a line is split into several entries, as in Docker.
const maxChunk = 16 << 10

// LogWriter writes a container's streams into one json-file log. It is safe for concurrent use by several streams.
type LogWriter struct {
	target Target

	mu      sync.Mutex
	file    *os.File
	size    int64
	spooled int64 // number of the last file moved to the spool
	torn    bool  // a failed write has left part of an entry

	compressing sync.WaitGroup // at most one compression, of the last rotated file
	pending     *Queue         // output not yet written; nil in blocking mode
	flushed     chan struct{}  // closed when pending is finished and drained
}

// OpenLog opens t's log for appending, creating its directory if needed.
func OpenLog(t Target) (*LogWriter, error) {
	if err := os.MkdirAll(filepath.Dir(t.Log), 0o700); err != nil {
		return nil, err
	}

	w := &LogWriter{target: t, spooled: time.Now().UnixNano()} // above the numbers of an earlier run
	if err := w.open(); err != nil {
		return nil, err
	}

	if t.Buffer > 0 {
		w.pending = NewQueue()
		w.flushed = make(chan struct{})
		go func() {
			defer close(w.flushed)
			for b, more := w.pending.Pop(); more; b, more = w.pending.Pop() {
				_ = w.write(b) // a failed write drops lines, just like a full buffer
			}
		}()
	}

	return w, nil
}

// Close flushes pending output and closes the file.
func (w *LogWriter) Close() error {
	if w.pending != nil {
		w.pending.Finish()
		<-w.flushed
	}

	w.compressing.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.file == nil {
		return nil
	}

	err := w.file.Close()
	w.file = nil
	return err
}

// Copy logs r as the named stream until EOF. It keeps reading after a write error, such as a full disk, so that the
// container does not block. The affected lines are lost, and the first error is returned at the end.
func (w *LogWriter) Copy(stream string, r io.Reader) error {
	var (
		br       = bufio.NewReaderSize(r, maxChunk)
		out      []byte
		line     = make([]byte, 0, maxChunk)
		batch    = 4 * maxChunk
		partial  Partial
		firstErr error
	)
	if s := w.target.MaxSize; s > 0 && s < int64(batch) {
		batch = int(s)
	}

	flush := func() {
		if len(out) == 0 {
			return
		}

		if w.pending != nil {
			w.pending.Offer(bytes.Clone(out), w.target.Buffer)
		} else if err := w.write(out); err != nil && firstErr == nil {
			firstErr = err
		}

		out = out[:0]
	}

	for {
		part, err := br.ReadSlice('\n')
		line = append(line, part...)
		var rest []byte
		if errors.Is(err, bufio.ErrBufferFull) {
			line, rest = cutRune(line)
		}

		if len(line) > 0 {
			out = AppendEntry(out, line, stream, w.target.Attrs, time.Now().UTC())
			if w.target.Extended {
				partial = partial.next(line)
				out = extendEntry(out, line, partial)
			}
		}

		line = append(line[:0], rest...)

		// Batch the lines of one read into one write. The next read may take for ever.
		buffered, _ := br.Peek(br.Buffered())
		if bytes.IndexByte(buffered, '\n') < 0 || len(out) >= batch || err != nil {
			flush()
		}

		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			if errors.Is(err, io.EOF) {
				err = nil
			}

			return errors.Join(firstErr, err)
		}
	}
}

// cutRune splits off an incomplete UTF-8 sequence at the end of b, to be completed by the next chunk.
func cutRune(b []byte) (whole, rest []byte) {
	for i := 1; i < utf8.UTFMax && i <= len(b); i++ {
		if c := b[len(b)-i]; utf8.RuneStart(c) {
			if !utf8.FullRune(b[len(b)-i:]) {
				return b[:len(b)-i], bytes.Clone(b[len(b)-i:])
			}

			break
		}
	}

	return b, nil
}

func (w *LogWriter) open() error {
	f, err := os.OpenFile(w.target.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}

	st, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}

	w.file = f
	w.size = st.Size()
	return nil
}

// write appends complete entries, rotating first if they do not fit. A file may exceed the limit by one batch.
func (w *LogWriter) write(b []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.file == nil {
		return os.ErrClosed
	}

	if w.target.MaxSize > 0 && w.size > 0 && w.size+int64(len(b)) > w.target.MaxSize {
		if err := w.rotate(); err != nil {
			return err
		}
	}

	if w.torn && w.size > 0 {
		b = append([]byte{'\n'}, b...) // or readers would skip the next entry with it
	}

	n, err := w.file.Write(b)
	if n > 0 {
		w.size += int64(n)
		w.torn = err != nil && b[n-1] != '\n'
	}

	return err
}

// rotate renames log to log.1, log.1 to log.2 and so on, as Docker does, and opens a new log.
func (w *LogWriter) rotate() error {
	name := func(i int) string {
		if i == 0 {
			return w.target.Log
		}

		return fmt.Sprintf("%s.%d", w.target.Log, i)
	}

	// A file must not be renamed while it is being compressed.
	w.compressing.Wait()

	// An earlier rotation could not create the new file, as on a disk without inodes. Renaming again at each write
	// would push out the whole log.
	if _, err := os.Lstat(w.target.Log); errors.Is(err, os.ErrNotExist) {
		return w.reopen()
	}

	last := max(1, w.target.MaxFile) - 1
	kept := w.target.Keep && HasRoomToSpool(w.target.Log, w.target.MaxSize) && w.spool(name(last)) == nil
	if last == 0 && !kept {
		err := w.file.Truncate(0)
		w.size = 0
		return err
	}

	for i := last; i > 0; i-- {
		if err := renameLog(name(i-1), name(i)); err != nil {
			return err
		}
	}

	return w.reopen()
}

// reopen replaces the open file, which has been renamed, with a new log.
func (w *LogWriter) reopen() error {
	old := w.file
	if err := w.open(); err != nil {
		w.file = old // keep writing to the old file rather than lose lines
		return err
	}

	if w.target.Compress {
		w.compressing.Go(func() { _ = compressFile(w.target.Log + ".1") }) // on failure the file stays uncompressed
	}

	return old.Close()
}

// renameLog renames a log file, compressed or not, and replaces either form of the destination. A missing source is
// not an error.
func renameLog(from, to string) error {
	for _, form := range []struct{ own, other string }{{"", CompressedSuffix}, {CompressedSuffix, ""}} {
		err := os.Rename(from+form.own, to+form.own)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}

		if err == nil {
			err = os.Remove(to + form.other)
		}

		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}

		return nil
	}

	return nil
}
