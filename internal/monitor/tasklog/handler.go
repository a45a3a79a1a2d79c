package tasklog

import (
	"bufio"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
)

// labelTask is the container label that holds the task's ID; see package agent.
const labelTask = "com.docker.swarm.task.id"

// flushDelay is how long a line may be buffered, so that it can be sent with others.
const flushDelay = 10 * time.Millisecond

// Containers is the part of the engine that [Handler] uses.
type Containers interface {
	Inspect(ctx context.Context, name string) (*container.InspectResponse, error)
	Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error
}

// Handler serves a node's container logs. It serves only managers, and only the containers of tasks. If store is
// nil, it serves no searches.
func Handler(c Containers, store Store) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := link.PeerFrom(r.Context()); !ok || p.Role != swarm.NodeRoleManager {
			http.Error(w, "only managers may read the logs of tasks", http.StatusForbidden)
			return
		}

		isSearch := r.URL.Path == searchPath || r.URL.Path == followPath || r.URL.Path == forgetPath
		if r.Method == http.MethodPost && isSearch && store != nil {
			serveSearch(store, w, r)
			return
		}

		if r.Method != http.MethodPost || r.URL.Path != readPath {
			http.NotFound(w, r)
			return
		}

		req, err := decodeRequest(w, r)
		if err != nil {
			http.Error(w, "reading a request for a log: "+err.Error(), http.StatusBadRequest)
			return
		}

		info, err := c.Inspect(r.Context(), req.ContainerID)
		if err == nil && (info.Config == nil || info.Config.Labels[labelTask] != req.TaskID) {
			err = errdefs.ErrNotFound.WithMessage(
				"container " + req.ContainerID + " does not belong to task " + req.TaskID)
		}
		if err != nil {
			status := http.StatusInternalServerError
			if errdefs.IsNotFound(err) {
				status = http.StatusNotFound
			}

			http.Error(w, err.Error(), status)
			return
		}

		streamRecords(w, req.Attrs, func(each func(engine.LogLine) error) error {
			return c.Logs(r.Context(), info.ID, req.Options, each)
		})
	})
}

// streamRecords sends each line from read as a record, followed by an end or error record.
func streamRecords(w http.ResponseWriter, withAttrs bool, read func(each func(engine.LogLine) error) error) {
	out := &flushWriter{buf: bufio.NewWriterSize(w, 32<<10), controller: http.NewResponseController(w)}
	w.Header().Set("Content-Type", "application/octet-stream")
	out.flush() // send the headers now: the manager is waiting for them

	var buf []byte
	var attrs map[string]string // the last ones sent
	err := read(func(l engine.LogLine) error {
		kind := byte(recordStdout)
		if l.Stream == "stderr" {
			kind = recordStderr
		}

		buf = buf[:0]
		if withAttrs && !maps.Equal(attrs, l.Attrs) {
			attrs = l.Attrs
			text, _ := json.Marshal(attrs) // strings always marshal
			buf = appendRecord(buf, recordAttrs, l.Time, text)
		}

		buf = appendRecord(buf, kind, l.Time, l.Line)
		return out.write(buf)
	})
	if err != nil {
		buf = appendRecord(buf[:0], recordError, time.Time{}, []byte(err.Error()))
	} else {
		buf = appendRecord(buf[:0], recordEnd, time.Time{}, nil)
	}

	_ = out.write(buf) // fails only if the manager is gone
	out.close()
}

// flushWriter buffers a response and flushes it at most flushDelay after a write.
type flushWriter struct {
	controller *http.ResponseController

	mu           sync.Mutex
	buf          *bufio.Writer
	flushPending bool
	closed       bool
}

func (w *flushWriter) write(b []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if _, err := w.buf.Write(b); err != nil {
		return err
	}

	if !w.flushPending {
		w.flushPending = true
		time.AfterFunc(flushDelay, w.flush)
	}

	return nil
}

// flush sends the buffered records, unless the writer is closed.
func (w *flushWriter) flush() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.flushPending = false
	if !w.closed && w.buf.Flush() == nil {
		_ = w.controller.Flush() // the next write reports a failure
	}
}

func (w *flushWriter) close() {
	w.flush()
	w.mu.Lock()
	defer w.mu.Unlock()

	w.closed = true
}
