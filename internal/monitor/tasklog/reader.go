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
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// reorderWindow is how long, when following, lines are held back for a task that was just active. It may have
	// older lines in flight.
	reorderWindow = 50 * time.Millisecond
	// connectWindow is the same for a task whose node has not responded yet.
	connectWindow = time.Second
	// warningInterval is the minimum time between warnings about one unreachable node, however many tasks it has.
	warningInterval = time.Minute
	// maxTasks is how many tasks' logs are read at a time.
	maxTasks = 1000
)

// Reader runs on a manager and merges the logs of tasks. It is safe for concurrent use.
type Reader struct {
	// Tasks resolves a service or task reference to a feed of tasks.
	Tasks interface {
		Feed(ctx context.Context, target LogTarget) (Feed, error)
	}
	// NodeTransport returns a transport to a node's [Handler].
	NodeTransport func(ctx context.Context, nodeID string) (http.RoundTripper, error)
}

// TaskLogs calls onOpen once, with whether the containers have a TTY, and then onLine for every log line of the
// target's tasks, in timestamp order. It stops at the first error from onLine and returns it.
//
// With opts.Follow it also picks up new tasks, and runs until ctx is done or the service or task ends. Unreadable
// logs are reported in a final error; when following, an unreachable node yields a warning line instead.
func (r *Reader) TaskLogs(
	ctx context.Context,
	target LogTarget,
	opts engine.LogOptions,
	onOpen func(tty bool),
	onLine func(TaskLine) error,
) error {
	feed, err := r.Tasks.Feed(ctx, target)
	if err != nil {
		return err
	}
	defer feed.Close()

	onOpen(feed.TTY())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	m := &merger{
		reader: r,
		feed:   feed,
		opts:   opts,
		onLine: onLine,
		events: make(chan sourceEvent),
		seen:   map[string]bool{},
		newest: map[string]time.Time{},
		warned: map[string]time.Time{},
	}
	if !feed.ShowsAttrs() {
		m.onLine = func(l TaskLine) error {
			l.Attrs = nil
			return onLine(l)
		}
	}

	return m.run(ctx)
}

// merger merges the lines of many sources in timestamp order.
type merger struct {
	reader *Reader
	feed   Feed
	opts   engine.LogOptions
	onLine func(TaskLine) error
	events chan sourceEvent

	seen     map[string]bool      // IDs of the tasks already handled
	newest   map[string]time.Time // time of the newest line that has arrived, by task ID
	active   []*source            // sources still reading
	ready    sourceHeap           // sources with pending lines
	warned   map[string]time.Time // time of the last warning, by node ID
	started  bool                 // the initial tasks have been handled
	omitted  int                  // tasks beyond maxTasks
	failures []string             // reasons why logs are incomplete
}

// feedUpdate is one result of [Feed.Next].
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
		defer func() { <-done }() // stop using the feed before the caller closes it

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

// watchFeed forwards the feed's updates to out.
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

// startSources starts a source for each new task that has a container.
func (m *merger) startSources(ctx context.Context, tasks []*cluster.Task) {
	for _, t := range tasks {
		c := t.Status.ContainerStatus
		if m.seen[t.ID] || t.NodeID == "" || c == nil || c.ContainerID == "" {
			continue
		}
		if m.opts.Follow && cluster.StateBefore(t.Status.State, swarm.TaskStateRunning) {
			continue // the feed delivers it again once it runs
		}

		m.seen[t.ID] = true
		name, down, member := m.feed.Node(t.NodeID)
		if !member && t.Ended() {
			continue // the node was removed, and the log with it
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
		if m.started { // a task that appears later is shown in full
			s.opts.Tail = -1
			m.skipInheritedLines(s)
		}

		m.active = append(m.active, s)
		go s.run(ctx)
	}
}

// skipInheritedLines keeps a follower from getting a replica's whole log again each time that the replica wakes.
func (m *merger) skipInheritedLines(s *source) {
	if !s.task.Resumes {
		return
	}

	since := s.task.CreatedAt // in swarm time, which is less exact than a time from the node's own log
	if newest, ok := m.newest[s.task.Files.From]; ok {
		since = newest.Add(time.Nanosecond)
	}
	s.opts.Since = order.Latest(s.opts.Since, since)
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
		warning := engine.LogLine{Stream: "stderr", Time: time.Now().UTC(), Line: []byte(event.warning)}
		s.pending = []TaskLine{s.taskLine(warning)}
		heap.Push(&m.ready, s)
	case len(event.lines) == 0: // the source has connected
		s.idleSince, s.window = time.Now(), reorderWindow
	default:
		s.pending = event.lines
		m.newest[s.task.ID] = event.lines[len(event.lines)-1].Time
		heap.Push(&m.ready, s)
	}
}

// emitLines delivers the lines that no older line can still precede. It returns how long to wait before the next
// call, or 0 to wait for an event.
func (m *merger) emitLines() (time.Duration, error) {
	for len(m.ready) > 0 {
		if wait := m.holdTime(); wait != 0 {
			return max(wait, 0), nil
		}

		// Drain the top source up to the runner-up's oldest line. The runner-up is one of the top's children in the
		// heap.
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

// holdTime returns how long the pending lines must wait for sources that have none. It is negative if they must wait
// indefinitely.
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

// incompleteError returns Docker's error for incomplete logs, or nil if all were read.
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

// sourceHeap is a min-heap of sources, ordered by their oldest pending line.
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
