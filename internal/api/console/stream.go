package console

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	frameInterval = time.Second
	// heartbeatInterval is the longest pause between frames. By it the page tells a quiet swarm from a lost manager.
	heartbeatInterval = 5 * time.Second
	// writeTimeout drops a page that has stopped reading.
	writeTimeout   = 30 * time.Second
	maxStreamViews = 8
)

// stream holds what one page has received.
type stream struct {
	server *Server
	topics []*topic
	sent   map[string]json.RawMessage // by view
}

func (s *Server) serveStream(w http.ResponseWriter, r *http.Request) error {
	views := r.URL.Query()["view"]
	if len(views) == 0 || len(views) > maxStreamViews {
		return invalidArgument("a stream has 1 to %d views, not %d", maxStreamViews, len(views))
	}

	topics, err := s.feed.subscribe(r.Context(), views)
	if err != nil {
		return err
	}
	defer s.feed.unsubscribe(r.Context(), topics)

	st := &stream{server: s, topics: topics, sent: map[string]json.RawMessage{}}
	st.run(r.Context(), newFrameWriter(w, acceptsGzip(r)))
	return nil
}

// run sends frames until ctx is done or the page is gone.
func (st *stream) run(ctx context.Context, out *frameWriter) {
	var sentAt time.Time
	failing := 0
	for o := st.server.feed.current(0); ; o = st.server.feed.current(frameInterval / 2) {
		frame := st.nextFrame(ctx, o)
		if len(frame.Views) > 0 || len(frame.Errors) != failing || time.Since(sentAt) >= heartbeatInterval {
			if out.write(frame) != nil {
				return
			}
			sentAt = time.Now()
			failing = len(frame.Errors)
		}

		// All streams wake at the same moment, so that they share an observation.
		if wait.Sleep(ctx, frameInterval-time.Duration(time.Now().UnixNano())%frameInterval) != nil {
			return
		}
	}
}

func (st *stream) nextFrame(ctx context.Context, o *observation) *wire.Frame {
	frame := &wire.Frame{Now: time.Now(), Views: map[string]json.RawMessage{}, Errors: map[string]wire.Error{}}
	if o.swarm != nil {
		frame.Now = o.swarm.Now.Add(time.Since(o.at))
	}

	ctx = context.WithoutCancel(ctx) // other streams use the result
	for _, t := range st.topics {
		name := t.key.view
		e, err := t.editionFor(o, func() (any, error) { return st.server.buildView(ctx, o, name) })
		switch sent := st.sent[name]; {
		case err != nil:
			frame.Errors[name] = *toWireError(err)
			continue
		case bytes.Equal(sent, e.content):
		case bytes.Equal(sent, e.previous):
			frame.Views[name] = e.patch
		default:
			frame.Views[name] = mergePatch(sent, e.content)
		}

		st.sent[name] = e.content
	}

	return frame
}

// frameWriter writes a frame a line. A compressor takes a megabyte, so streams borrow one for each frame: the blocks
// of several compressors form one valid gzip stream. It has no trailer, since a stream only ends by breaking.
type frameWriter struct {
	w        http.ResponseWriter
	compress bool
}

// gzipHeader announces DEFLATE without a name or time (RFC 1952).
const gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"

var compressors = sync.Pool{New: func() any {
	c, _ := flate.NewWriter(nil, flate.DefaultCompression) // the level is valid
	return c
}}

func newFrameWriter(w http.ResponseWriter, compress bool) *frameWriter {
	w.Header().Set("Content-Type", "application/x-ndjson")
	if compress {
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write([]byte(gzipHeader)) // an error recurs with the first frame
	}
	return &frameWriter{w, compress}
}

func (f *frameWriter) write(frame *wire.Frame) error {
	line, err := json.Marshal(frame)
	if err != nil {
		return err
	}

	line = append(line, '\n')
	if f.compress {
		line = deflate(line)
	}
	return writeNow(f.w, line)
}

func deflate(data []byte) []byte {
	c := compressors.Get().(*flate.Writer)
	defer compressors.Put(c)

	var blocks bytes.Buffer // it cannot fail
	c.Reset(&blocks)
	_, _ = c.Write(data)
	_ = c.Flush()
	return blocks.Bytes()
}

// writeNow sends a part of an open-ended response.
func writeNow(w http.ResponseWriter, data []byte) error {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout)) // only tests' writers have none
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()

	if _, err := w.Write(data); err != nil {
		return err
	}
	return control.Flush()
}
