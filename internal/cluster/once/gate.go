package once

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"
)

// gateRetention is how long a gate remembers a retried request. An attempt delayed for longer has lost its connection.
const gateRetention = time.Minute

// Gate orders the attempts of a request that reach one manager. Only one attempt writes at a time, and never after a
// later attempt has arrived, because the client may already have seen that one fail. The zero value is ready and safe
// for concurrent use.
type Gate struct {
	mu       sync.Mutex
	requests map[string]*attemptQueue // by request ID
}

type attemptQueue struct {
	writing chan struct{} // a semaphore of one
	latest  int           // highest attempt number seen
	active  int           // attempts that wait or write
}

type writerKey struct{}

// Write calls write once no other attempt of r is writing. It fails if a later attempt has arrived by then.
func (g *Gate) Write(ctx context.Context, r Request, write func(context.Context) error) error {
	queue := g.enqueue(r)
	defer g.dequeue(r.ID, queue)

	select {
	case queue.writing <- struct{}{}:
		defer func() { <-queue.writing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	g.mu.Lock()
	superseded := r.Attempt < queue.latest
	g.mu.Unlock()

	if superseded {
		return errdefs.ErrUnavailable.WithMessage("the request was repeated meanwhile")
	}

	return write(context.WithValue(ctx, writerKey{}, r.ID))
}

// WriterID returns the request ID for a log entry that is written with ctx. It is empty outside [Gate.Write], so
// incidental writes made while handling a request do not mark it as applied.
func WriterID(ctx context.Context) string {
	id, _ := ctx.Value(writerKey{}).(string)
	return id
}

func (g *Gate) enqueue(r Request) *attemptQueue {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.requests == nil {
		g.requests = map[string]*attemptQueue{}
	}

	queue := g.requests[r.ID]
	if queue == nil {
		queue = &attemptQueue{writing: make(chan struct{}, 1)}
		g.requests[r.ID] = queue
	}

	queue.active++
	queue.latest = max(queue.latest, r.Attempt)
	return queue
}

func (g *Gate) dequeue(id string, queue *attemptQueue) {
	g.mu.Lock()
	defer g.mu.Unlock()

	queue.active--
	if queue.active > 0 {
		return
	}

	if queue.latest == 0 { // no earlier attempt can be in flight
		delete(g.requests, id)
		return
	}

	time.AfterFunc(gateRetention, func() {
		g.mu.Lock()
		defer g.mu.Unlock()

		if queue.active == 0 && g.requests[id] == queue {
			delete(g.requests, id)
		}
	})
}
