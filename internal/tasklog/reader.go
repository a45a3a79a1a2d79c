package tasklog

import (
	"container/heap"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
)

const (
	// reorderWindow is how long lines wait for those of a task that wrote some just now, where logs are followed: older ones
	// may be on their way.
	reorderWindow = 50 * time.Millisecond
	// connectWindow is likewise for a node that has not answered yet.
	connectWindow = time.Second
	// warningInterval is how long nothing more is said of a node that cannot be reached, whatever number of tasks it has.
	warningInterval = time.Minute
	// maxTasks is how many tasks' logs are read at a time.
	maxTasks = 1000
)

// Reader is a manager's side. It is safe for concurrent use.
type Reader struct {
	// Tasks says which tasks are meant.
	Tasks interface {
		Feed(ctx context.Context, target control.LogsOf) (*control.Feed, error)
	}
	// Reach is the way to a node's [Handler].
	Reach func(ctx context.Context, nodeID string) (http.RoundTripper, error)
}

func (r *Reader) now() time.Time { return time.Now().UTC() }

// TaskLogs calls each for every line of the tasks, by their times; before, it calls open once with whether their
// containers have terminals. With Follow it goes on with the tasks that come, until ctx ends, or the service or the task
// does. A log that cannot be read is an error at the end; where logs are followed, a line in its place. An error of
// each ends it and is returned.
func (r *Reader) TaskLogs(
	ctx context.Context,
	target control.LogsOf,
	opts engine.LogOptions,
	onOpen func(tty bool),
	onLine func(control.TaskLine) error,
) error {
	feed, err := r.Tasks.Feed(ctx, target)
	if err != nil {
		return err
	}
	defer feed.Close()

	onOpen(feed.TTY)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := &merger{
		reader: r,
		feed:   feed,
		opts:   opts,
		onLine: onLine,
		events: make(chan sourceEvent),
		seen:   map[string]bool{},
		warned: map[string]time.Time{},
	}
	return m.run(ctx)
}

// merger passes on the lines of many sources in the order of their times.
type merger struct {
	reader *Reader
	feed   *control.Feed
	opts   engine.LogOptions
	onLine func(control.TaskLine) error
	events chan sourceEvent

	seen     map[string]bool      // tasks whose source was begun
	active   []*source            // sources that have not ended
	ready    sourceHeap           // those that have a line
	warned   map[string]time.Time // when it was said of a node that it cannot be reached
	started  bool                 // the tasks of the beginning are known
	omitted  int                  // tasks beyond maxTasks
	failures []string             // why logs are not whole
}

// feedUpdate is what the feed tells.
type feedUpdate struct {
	tasks []*cluster.Task
	last  bool
	err   error
}

func (m *merger) run(ctx context.Context) error {
	tasks, last, err := m.feed.Next(ctx)
	if err != nil {
		return err
	}

	m.startSources(ctx, tasks)
	m.started = true
	var updates chan feedUpdate
	if m.opts.Follow && !last {
		updates = make(chan feedUpdate)
		done := make(chan struct{})
		defer func() { <-done }() // the feed is closed after
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			defer close(done)
			m.watchFeed(ctx, updates)
		}()
	}

	for {
		wait, err := m.emitLines()
		if err != nil {
			return err
		}
		if len(m.active) == 0 && len(m.ready) == 0 && updates == nil {
			return m.incompleteError()
		}

		var timer <-chan time.Time
		if wait > 0 {
			timer = time.After(wait)
		}

		select {
		case event := <-m.events:
			m.handleEvent(event)
		case update := <-updates:
			if update.err != nil {
				return update.err
			}

			m.startSources(ctx, update.tasks)
			if update.last {
				updates = nil
			}
		case <-timer:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// watchFeed passes on what the feed tells.
func (m *merger) watchFeed(ctx context.Context, out chan<- feedUpdate) {
	for {
		var update feedUpdate
		update.tasks, update.last, update.err = m.feed.Next(ctx)
		select {
		case out <- update:
		case <-ctx.Done():
			return
		}

		if update.last || update.err != nil {
			return
		}
	}
}

// startSources begins to read the tasks that have something to read.
func (m *merger) startSources(ctx context.Context, tasks []*cluster.Task) {
	for _, t := range tasks {
		c := t.Status.ContainerStatus
		if m.seen[t.ID] || t.NodeID == "" || c == nil || c.ContainerID == "" {
			continue
		}
		if m.opts.Follow && cluster.Before(t.Status.State, swarm.TaskStateRunning) {
			continue // it is told again when it runs
		}

		m.seen[t.ID] = true
		name, down, member := m.feed.Node(t.NodeID)
		if !member && t.Ended() {
			continue // its log went with its node
		}

		if len(m.active) >= maxTasks {
			m.omitted++
			continue
		}

		s := &source{
			reader:    m.reader,
			task:      t,
			opts:      m.opts,
			events:    m.events,
			consumed:  make(chan struct{}, 1),
			idleSince: time.Now(),
			window:    connectWindow,
		}
		s.nodeName = name
		s.nodeDown = down
		if m.started { // all that it wrote is new
			s.opts.Tail = -1
		}

		m.active = append(m.active, s)
		go s.run(ctx)
	}
}

func (m *merger) handleEvent(event sourceEvent) {
	s := event.from
	switch {
	case event.ended:
		m.active = slices.DeleteFunc(m.active, func(o *source) bool { return o == s })
		if event.failure != "" {
			m.failures = append(m.failures, event.failure)
		}
	case event.warning != "":
		if last, warned := m.warned[s.task.NodeID]; warned && time.Since(last) < warningInterval {
			s.consumed <- struct{}{}
			return
		}

		m.warned[s.task.NodeID] = time.Now()
		s.pending = []control.TaskLine{s.taskLine(engine.LogLine{Stream: "stderr", Time: m.reader.now(), Line: []byte(event.warning)})}
		heap.Push(&m.ready, s)
	case len(event.lines) == 0:
		s.idleSince, s.window = time.Now(), reorderWindow
	default:
		s.pending = event.lines
		heap.Push(&m.ready, s)
	}
}

// emitLines passes on the lines that no older one can come before, and says after which time to try again; 0 is never.
func (m *merger) emitLines() (time.Duration, error) {
	for len(m.ready) > 0 {
		if wait := m.holdTime(); wait != 0 {
			return max(wait, 0), nil
		}

		// As long as a source has the oldest line, the others need not be looked at.
		s := m.ready[0]
		var bound time.Time
		for _, i := range []int{1, 2} {
			if i < len(m.ready) && (bound.IsZero() || m.ready[i].pending[0].Time.Before(bound)) {
				bound = m.ready[i].pending[0].Time
			}
		}

		for {
			l := s.pending[0]
			s.pending = s.pending[1:]
			if err := m.onLine(l); err != nil {
				return 0, err
			}
			if len(s.pending) == 0 || !bound.IsZero() && s.pending[0].Time.After(bound) {
				break
			}
		}

		if len(s.pending) > 0 {
			heap.Fix(&m.ready, 0)
			continue
		}

		heap.Pop(&m.ready)
		s.idleSince, s.window = time.Now(), reorderWindow
		s.consumed <- struct{}{}
	}

	return 0, nil
}

// holdTime is how long the lines that are there have to wait for a source that has none: 0 for none, negative for as long
// as it takes.
func (m *merger) holdTime() time.Duration {
	if len(m.ready) >= len(m.active) {
		return 0
	}
	if !m.opts.Follow {
		return -1
	}

	var longest time.Duration
	now := time.Now()
	for _, s := range m.active {
		if len(s.pending) == 0 {
			longest = max(longest, s.window-now.Sub(s.idleSince))
		}
	}

	return longest
}

// incompleteError is the error of logs that are not whole, in Docker's words.
func (m *merger) incompleteError() error {
	if m.omitted > 0 {
		m.failures = append(m.failures,
			fmt.Sprintf("%d more tasks have logs, and at most %d are read at a time", m.omitted, maxTasks))
	}

	if len(m.failures) == 0 {
		return nil
	}

	slices.Sort(m.failures)
	return errdefs.ErrUnavailable.WithMessage(
		"warning: incomplete log stream. some logs could not be retrieved for the following reasons: " +
			strings.Join(slices.Compact(m.failures), ", "))
}

// sourceHeap is a heap of sources by the time of their oldest line.
type sourceHeap []*source

func (h sourceHeap) Len() int           { return len(h) }
func (h sourceHeap) Less(i, j int) bool { return h[i].pending[0].Time.Before(h[j].pending[0].Time) }
func (h sourceHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *sourceHeap) Push(x any)        { *h = append(*h, x.(*source)) }
func (h *sourceHeap) Pop() any {
	old := *h
	s := old[len(old)-1]
	*h = old[:len(old)-1]
	return s
}
