package tasklog

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// openTimeout limits how long a node may take to respond.
	openTimeout = 10 * time.Second
	// minBackoff and maxBackoff bound the delay between attempts to reach a node.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 2 * time.Second
	// unreachableTimeout is how long a node may be unreachable before a source gives up or, when following, warns.
	unreachableTimeout = 3 * time.Second
	// maxBatchBytes limits a batch of lines from a source to the merger. At most two batches per task are in memory.
	maxBatchBytes = 32 << 10
)

// source reads the log of one task.
type source struct {
	reader   *Reader
	task     *cluster.Task
	nodeName string // for messages
	nodeDown bool   // the swarm has marked the node down
	opts     engine.LogOptions
	events   chan<- sourceEvent
	consumed chan struct{} // capacity 1; signals that the merger has finished a batch

	lastTime        time.Time // timestamp of the newest line read
	linesAtLastTime int       // lines to skip when resuming at lastTime

	// Only the merger uses these fields.
	pending   []TaskLine
	idleSince time.Time     // when pending ran empty
	window    time.Duration // how long from then on other sources wait for this one
}

// sourceEvent is a message from a source to the merger. With only from set, it means that the source has connected.
type sourceEvent struct {
	from    *source
	lines   []TaskLine
	ended   bool
	failure string // with ended: why the log is incomplete
	// warning is shown as a log line while the node is unreachable.
	warning string
}

// run reads until the log ends or ctx is done.
func (s *source) run(ctx context.Context) {
	failure := s.readWithRetry(ctx)
	s.sendEvent(ctx, sourceEvent{from: s, ended: true, failure: failure})
}

func (s *source) sendEvent(ctx context.Context, event sourceEvent) bool {
	select {
	case s.events <- event:
		return true
	case <-ctx.Done():
		return false
	}
}

// readWithRetry reads the log, reconnecting after network errors. It returns why the log is incomplete, or "".
func (s *source) readWithRetry(ctx context.Context) string {
	var unreachableSince time.Time
	warned := false
	backoff := wait.NewBackoff(minBackoff, maxBackoff)
	for {
		prevTime, prevLines := s.lastTime, s.linesAtLastTime
		err := s.readOnce(ctx)
		var remote remoteError
		switch {
		case err == nil, ctx.Err() != nil, errdefs.IsNotFound(err): // a container that was removed has no log
			return ""
		case errors.As(err, &remote):
			return fmt.Sprintf("the log of task %s on node %s: %s", s.task.ID, s.nodeName, remote)
		case errdefs.IsPermissionDenied(err):
			return fmt.Sprintf("node %s: %s", s.nodeName, err)
		}

		now := time.Now()
		if unreachableSince.IsZero() || s.lastTime != prevTime || s.linesAtLastTime != prevLines {
			unreachableSince = now
			warned = false
			backoff.Reset()
		}

		if s.nodeDown || now.Sub(unreachableSince) >= unreachableTimeout {
			text := fmt.Sprintf("node %s is not available: %s", s.nodeName, err)
			if !s.opts.Follow {
				return text
			}

			if !warned {
				warned = true
				s.sendEvent(ctx, sourceEvent{
					from:    s,
					warning: "shoal: the log of this task cannot be read now, and is tried again: " + text + "\n",
				})

				s.waitConsumed(ctx)
			}
		}

		if wait.Sleep(ctx, backoff.NextBackOff()) != nil {
			return ""
		}
	}
}

func (s *source) taskLine(l engine.LogLine) TaskLine {
	return TaskLine{
		LogLine:   l,
		NodeID:    s.task.NodeID,
		ServiceID: s.task.ServiceID,
		TaskID:    s.task.ID,
	}
}

// waitConsumed waits until the merger has delivered the last batch.
func (s *source) waitConsumed(ctx context.Context) {
	select {
	case <-s.consumed:
	case <-ctx.Done():
	}
}

// readOnce streams the log over one connection. It returns nil at the end of the log.
func (s *source) readOnce(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	o := s.opts
	skip := 0
	if !s.lastTime.IsZero() { // resume after the last line read
		o.Since = s.lastTime
		o.Tail = -1
		skip = s.linesAtLastTime
	}

	body, err := s.openLog(ctx, o)
	if err != nil {
		return err
	}
	defer body.Close()

	if !s.sendEvent(ctx, sourceEvent{from: s}) {
		return context.Cause(ctx)
	}

	br := bufio.NewReaderSize(body, 32<<10)
	var batch []TaskLine
	var attrs map[string]string
	size := 0
	pending := false // the merger still holds the previous batch
	for {
		l, err := readRecord(br)
		if err == nil && l.Stream == "" {
			attrs = l.Attrs
			size += len(l.Line)
			continue
		}

		if err == nil {
			l.Attrs = attrs
			if skip > 0 && l.Time.Equal(o.Since) {
				skip--
				continue
			}

			skip = 0
			if !l.Time.Equal(s.lastTime) {
				s.lastTime, s.linesAtLastTime = l.Time, 0
			}

			s.linesAtLastTime++
			batch = append(batch, s.taskLine(l))
			size += len(l.Line) + 100 // plus overhead per line
			if size < maxBatchBytes && br.Buffered() > 0 {
				continue
			}
		}

		if len(batch) > 0 {
			if pending {
				s.waitConsumed(ctx)
			}

			if !s.sendEvent(ctx, sourceEvent{from: s, lines: batch}) {
				return context.Cause(ctx)
			}

			batch = nil
			size = 0
			pending = true
		}
		if err != nil {
			if pending {
				s.waitConsumed(ctx)
			}

			if err == io.EOF {
				return nil
			}

			return err
		}
	}
}

// openLog requests the log from the node. The caller must close the result.
func (s *source) openLog(ctx context.Context, o engine.LogOptions) (io.ReadCloser, error) {
	rt, err := s.nodeTransport(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(openTimeout, cancel)
	body, err := postJSON(ctx, rt, readPath, request{
		TaskID:      s.task.ID,
		ContainerID: s.task.Status.ContainerStatus.ContainerID,
		Options:     o,
		Attrs:       true,
	})
	if !timeout.Stop() && err == nil {
		body.Close()
		err = fmt.Errorf("it did not answer within %s", openTimeout)
	}
	if err != nil {
		cancel()
		return nil, err
	}

	return &cancelOnClose{body, cancel}, nil
}

// postJSON sends a request to a node and returns the body of a successful response. The caller must close it.
func postJSON(ctx context.Context, rt http.RoundTripper, path string, body any) (io.ReadCloser, error) {
	b, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+path, bytes.NewReader(b))
	if err != nil {
		return nil, err
	}

	resp, err := rt.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()

	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096)) // best effort
	message := strings.TrimSpace(strings.ToValidUTF8(string(text), "?"))
	if class := errorsByStatus[resp.StatusCode]; class != nil {
		return nil, fmt.Errorf("%s: %w", message, class)
	}

	return nil, fmt.Errorf("it answered %s: %s", resp.Status, message)
}

func (s *source) nodeTransport(ctx context.Context) (http.RoundTripper, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	return s.reader.NodeTransport(ctx, s.task.NodeID)
}

// cancelOnClose is a response body that cancels its request when closed.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b *cancelOnClose) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
