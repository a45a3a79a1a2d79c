package agent

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// statusTimeout bounds one status request. The manager responds once the statuses are in the Raft log.
	statusTimeout = 10 * time.Second
	// minStatusBackoff and maxStatusBackoff bound the delay before a failed request is retried.
	minStatusBackoff = 100 * time.Millisecond
	maxStatusBackoff = 2 * time.Second
	// A status that is not urgent waits to be sent with others: for minStatusDelay, and longer while calls queue for
	// the engine. Every request costs each manager a write to its disk, and each node on the tasks' networks an update.
	minStatusDelay     = 100 * time.Millisecond
	maxStatusDelay     = 500 * time.Millisecond
	statusDelayPerCall = 20 * time.Millisecond
)

// outbox holds the latest status of each task until a manager has acknowledged it.
type outbox struct {
	wake chan struct{} // capacity 1

	mu      sync.Mutex
	pending map[string]pendingStatus // by task ID
	serial  uint64
	delay   *time.Timer // runs while a status waits for others to join its batch; otherwise nil
}

type pendingStatus struct {
	status protocol.TaskStatus
	serial uint64 // distinguishes this status from a later one of the same task
}

func newOutbox() outbox {
	return outbox{wake: make(chan struct{}, 1), pending: map[string]pendingStatus{}}
}

// put queues a status, replacing any pending one of the same task. All queued statuses are sent together, as soon as
// one has no delay or the delay of the oldest has passed.
func (o *outbox) put(s protocol.TaskStatus, delay time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.serial++
	o.pending[s.TaskID] = pendingStatus{s, o.serial}
	switch {
	case delay == 0:
		o.wakeSender()
	case o.delay == nil:
		o.delay = time.AfterFunc(delay, o.wakeSender)
	}
}

// drop discards the pending status of a deleted task.
func (o *outbox) drop(taskID string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.pending, taskID)
}

func (o *outbox) wakeSender() { wait.Wake(o.wake) }

// nextBatch returns up to [protocol.MaxStatuses] pending statuses. They stay queued until acknowledged.
func (o *outbox) nextBatch() map[string]pendingStatus {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.delay != nil {
		o.delay.Stop()
		o.delay = nil
	}

	out := make(map[string]pendingStatus, min(len(o.pending), protocol.MaxStatuses))
	for id, p := range o.pending {
		if len(out) == protocol.MaxStatuses {
			o.wakeSender() // for the rest
			break
		}

		out[id] = p
	}

	return out
}

// acknowledge dequeues the sent statuses, but keeps newer ones that have replaced them.
func (o *outbox) acknowledge(sent map[string]pendingStatus) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for id, p := range sent {
		if o.pending[id].serial == p.serial {
			delete(o.pending, id)
		}
	}
}

// sendLoop delivers statuses over a session until ctx is done. Only one request is in flight at a time, so statuses
// are never reordered.
func (o *outbox) sendLoop(ctx context.Context, rt http.RoundTripper, nodeID string, log *slog.Logger) {
	o.wakeSender() // an earlier session may have left statuses behind

	backoff := wait.NewBackoff(minStatusBackoff, maxStatusBackoff)
	for {
		select {
		case <-o.wake:
		case <-ctx.Done():
			return
		}

		sent := o.nextBatch()
		if len(sent) == 0 {
			continue
		}

		report := protocol.NodeReport{NodeID: nodeID, Statuses: make([]protocol.TaskStatus, 0, len(sent))}
		for _, p := range sent {
			report.Statuses = append(report.Statuses, p.status)
		}

		req := protocol.StatusRequest{Nodes: []protocol.NodeReport{report}}
		err := postWithTimeout(ctx, rt, statusTimeout, protocol.PathStatus, req)
		switch {
		case err == nil:
			o.acknowledge(sent)
			backoff.Reset()
			continue
		case ctx.Err() != nil:
			return
		case protocol.IsRefused(err):
			// Retrying would not help. The next session resends any status that the manager lacks.
			log.Error("the manager rejected task statuses", "error", err, "tasks", len(sent))
			o.acknowledge(sent)
			continue
		}

		pause := backoff.NextBackOff()
		log.Debug("cannot send task statuses", "error", err, "tasks", len(sent), "again", pause)
		if wait.Sleep(ctx, pause) != nil {
			return
		}

		o.wakeSender()
	}
}

func postWithTimeout(ctx context.Context, rt http.RoundTripper, timeout time.Duration, path string, msg any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return protocol.Post(ctx, rt, path, msg)
}
