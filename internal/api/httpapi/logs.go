package httpapi

import (
	"bufio"
	"encoding/binary"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types"

	"shoal.dev/shoal/internal/engine"
)

// Stream IDs in Docker's multiplexed format (github.com/moby/moby/api/pkg/stdcopy). A frame header has the ID, three
// zero bytes and the length as a big-endian uint32.
const (
	frameStdout = 1
	frameStderr = 2
	frameSystem = 3 // a daemon error, which ends the stream
)

// timestampFormat is RFC 3339 with all nine digits, so that the columns of a log line up.
const timestampFormat = "2006-01-02T15:04:05.000000000Z07:00"

// logOptions parses the parameters shared by the log routes.
func (c *call) logOptions() (engine.LogOptions, error) {
	o := engine.LogOptions{
		Stdout: c.queryBool("stdout"),
		Stderr: c.queryBool("stderr"),
		Follow: c.queryBool("follow"),
		Tail:   -1,
	}
	if !o.Stdout && !o.Stderr {
		return o, invalidArgument("Bad parameters: you must choose at least one stream")
	}

	var err error
	o.Since, err = parseTime("since", c.query.Get("since"))
	if err != nil {
		return o, err
	}

	if n, err := strconv.Atoi(c.query.Get("tail")); err == nil { // "all" or any other non-number means no limit
		o.Tail = n
	}

	return o, nil
}

// startLogStream sends the response header and returns a writer for the log lines.
func (c *call) startLogStream(tty bool) *logWriter {
	out := &logWriter{
		buf:        bufio.NewWriterSize(c.w, 32<<10),
		flush:      c.w.Flush,
		muxed:      !tty,
		timestamps: c.queryBool("timestamps"),
		details:    c.queryBool("details"),
	}
	mediaType := types.MediaTypeRawStream
	if out.muxed && c.versionAtLeast(42) {
		mediaType = types.MediaTypeMultiplexedStream
	}

	c.w.Header().Set("Content-Type", mediaType)
	c.w.Flush()
	return out
}

func (a *api) containerLogs(c *call) error {
	o, err := c.logOptions()
	if err != nil {
		return err
	}

	o.Until, err = parseTime("until", c.query.Get("until"))
	if err != nil {
		return err
	}

	info, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	if info.HostConfig != nil && info.HostConfig.LogConfig.Type == "none" {
		return errdefs.ErrNotImplemented.WithMessage("configured logging driver does not support reading")
	}

	out := c.startLogStream(info.Config != nil && info.Config.Tty)
	err = a.Containers.Logs(c.Context(), c.pathParam, o, func(l engine.LogLine) error { return out.writeLine(l, "") })
	if err != nil && c.Context().Err() == nil {
		a.Log.Error("reading logs failed", "container", c.pathParam, "error", err)
		out.writeError(err)
	}

	out.close()
	return nil
}

// logFlushDelay is how long log lines are batched. Users do not notice it, and a chatty container does not cost one
// packet per line.
const logFlushDelay = 20 * time.Millisecond

// logWriter writes log lines in Docker's format and flushes them within logFlushDelay.
type logWriter struct {
	muxed      bool
	timestamps bool
	details    bool
	line       []byte // reused by writeLine, which one goroutine calls

	mu             sync.Mutex
	buf            *bufio.Writer
	flush          func()
	flushScheduled bool
	closed         bool
}

// writeLine writes a log line. If the client requested details, the text is prefixed with details or ll.Attrs;
// only one of them may be set.
func (l *logWriter) writeLine(ll engine.LogLine, details string) error {
	b := l.line[:0]
	if l.timestamps {
		b = append(ll.Time.UTC().AppendFormat(b, timestampFormat), ' ')
	}

	if l.details {
		b = append(b, details...)
		b = append(appendAttrs(b, ll.Attrs), ' ')
	}

	l.line = append(b, ll.Line...)
	stream := byte(frameStdout)
	if ll.Stream == "stderr" {
		stream = frameStderr
	}

	return l.writeFrame(stream, l.line)
}

// appendAttrs appends attributes as Docker does: sorted, URL-escaped and separated by commas.
func appendAttrs(b []byte, attrs map[string]string) []byte {
	for i, k := range slices.Sorted(maps.Keys(attrs)) {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, url.QueryEscape(k)+"="+url.QueryEscape(attrs[k])...)
	}
	return b
}

func (l *logWriter) writeError(err error) {
	// On a raw stream the error appears as plain text.
	_ = l.writeFrame(frameSystem, []byte("Error grabbing logs: "+err.Error()+"\n"))
}

// frameHeader returns the header for a frame of n bytes.
func frameHeader(stream byte, n int) []byte {
	return binary.BigEndian.AppendUint32([]byte{stream, 0, 0, 0}, uint32(n))
}

func (l *logWriter) writeFrame(stream byte, b []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.muxed {
		if _, err := l.buf.Write(frameHeader(stream, len(b))); err != nil {
			return err
		}
	}

	if _, err := l.buf.Write(b); err != nil {
		return err
	}

	if !l.flushScheduled {
		l.flushScheduled = true
		time.AfterFunc(logFlushDelay, l.flushPending)
	}

	return nil
}

// flushPending flushes buffered lines, unless the writer has been closed.
func (l *logWriter) flushPending() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.flushScheduled = false
	if !l.closed && l.buf.Flush() == nil {
		l.flush()
	}
}

func (l *logWriter) close() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.closed = true
	if l.buf.Flush() == nil { // fails only if the client is gone
		l.flush()
	}
}
