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
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
)

const (
	// openTimeout bounds how long a node may take to answer.
	openTimeout = 10 * time.Second
	// minBackoff and againMax are the times between tries to reach a node.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 2 * time.Second
	// unreachableTimeout is how long a node may be out of reach before that is said, where the log is followed, or given up.
	unreachableTimeout = 3 * time.Second
	// maxBatchBytes bounds the lines of one task that are passed on together, in bytes. Of each task's lines at most two
	// such batches are in memory.
	maxBatchBytes = 32 << 10
)

// source reads the log of one task.
type source struct {
	reader   *Reader
	task     *cluster.Task
	nodeName string // what to call the node
	nodeDown bool   // the swarm takes the node for down
	opts     engine.LogOptions
	events   chan<- sourceEvent
	consumed chan struct{} // has a value when the merger has used up what it got; capacity 1

	lastTime        time.Time // time of the newest line
	linesAtLastTime int       // lines of that time

	// What follows is the merger's.
	pending   []control.TaskLine
	idleSince time.Time     // when it had no line any more
	window    time.Duration // how long the lines of others wait for it then
}

// sourceEvent is news of a source.
type sourceEvent struct {
	from    *source
	lines   []control.TaskLine
	ended   bool
	failure string // why the log is not whole, for a source that ended
	// warning stands for a line that says why there are none.
	warning string
}

// run reads until the log ends or ctx does.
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

// readWithRetry returns why the log is not whole; "" if it is.
func (s *source) readWithRetry(ctx context.Context) string {
	var unreachableSince time.Time // since when the node cannot be reached
	warned := false
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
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
			backoff = minBackoff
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

		select {
		case <-time.After(backoff):
		case <-ctx.Done():
			return ""
		}
	}
}

func (s *source) taskLine(l engine.LogLine) control.TaskLine {
	return control.TaskLine{
		LogLine:   l,
		NodeID:    s.task.NodeID,
		ServiceID: s.task.ServiceID,
		TaskID:    s.task.ID,
	}
}

// waitConsumed waits until the merger has used up what it got.
func (s *source) waitConsumed(ctx context.Context) {
	select {
	case <-s.consumed:
	case <-ctx.Done():
	}
}

// readOnce reads once from the node; nil is the end of the log.
func (s *source) readOnce(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := s.opts
	skip := 0
	if !s.lastTime.IsZero() { // go on behind the last line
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
	var batch []control.TaskLine
	size := 0
	pending := false // the merger still holds the previous batch
	for {
		l, err := readRecord(br)
		if err == nil {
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
			size += len(l.Line) + 100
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

// openLog asks the node. The answer's body is to be closed.
func (s *source) openLog(ctx context.Context, o engine.LogOptions) (io.ReadCloser, error) {
	rt, err := s.nodeTransport(ctx)
	if err != nil {
		return nil, err
	}

	b, err := json.Marshal(request{
		TaskID:      s.task.ID,
		ContainerID: s.task.Status.ContainerStatus.ContainerID,
		Options:     o,
	})
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(openTimeout, cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+Path, bytes.NewReader(b))
	if err != nil {
		cancel()
		return nil, err
	}

	resp, err := rt.RoundTrip(req)
	if !timeout.Stop() && err == nil {
		resp.Body.Close()
		err = fmt.Errorf("it did not answer within %s", openTimeout)
	}
	if err != nil {
		cancel()
		return nil, err
	}

	if resp.StatusCode == http.StatusOK {
		return &cancelOnClose{resp.Body, cancel}, nil
	}
	defer cancel()
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096)) // what there is of it
	message := strings.TrimSpace(strings.ToValidUTF8(string(text), "?"))
	if class := errorsByStatus[resp.StatusCode]; class != nil {
		return nil, fmt.Errorf("%s: %w", message, class)
	}

	return nil, fmt.Errorf("it answered %s: %s", resp.Status, message)
}

func (s *source) nodeTransport(ctx context.Context) (http.RoundTripper, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	return s.reader.Reach(ctx, s.task.NodeID)
}

// cancelOnClose ends its request when it is closed.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b *cancelOnClose) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
