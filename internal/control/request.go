package control

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// Request is the identity of a request that writes once. With it the request can be repeated where nobody knows what became
// of it, and is done once at most.
type Request struct {
	// ID is the request's and, where it makes a record, that one's.
	ID string
	// Since is an entry of the log from before the first try.
	Since uint64
	// Try is how many tries there were before. One of them may still be at work, on this manager or another.
	Try int
}

type requestKey struct{}

// WithRequest returns a context for the request.
func WithRequest(ctx context.Context, r Request) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// RequestOf is the request's identity, if it has one.
func RequestOf(ctx context.Context) (Request, bool) {
	r, ok := ctx.Value(requestKey{}).(Request)
	return r, ok
}

// withoutRequest returns a context for another write than the request's.
func withoutRequest(ctx context.Context) context.Context {
	return context.WithValue(ctx, requestKey{}, nil)
}

// NewID is the ID of the record that a request makes.
func NewID(ctx context.Context) string {
	if r, ok := RequestOf(ctx); ok {
		return r.ID
	}
	return cluster.NewID()
}

// once returns fn and ctx for a write that is not done again if an earlier try of the request did it, whatever became of
// that since.
func (m *Manager) once(ctx context.Context, r Request, fn func(*store.Tx) error) (context.Context, func(*store.Tx) error, error) {
	if r.Try > 0 { // what the log has of the tries before is there from here on, or never will be
		if err := m.ReadBarrier(ctx); err != nil {
			return ctx, fn, err
		}
	}

	return store.WithRequest(ctx, r.ID), func(tx *store.Tx) error {
		switch applied, known := m.Store.Applied(r.ID, r.Since); {
		case applied:
			return nil
		case r.Try > 0 && !known:
			return errdefs.ErrUnavailable.WithMessage("this manager does not know what was done before it began")
		}

		return fn(tx)
	}, nil
}

// triesKept is how long a request that was repeated is remembered. A try that comes later than that after the last is nobody's:
// its connection has broken long ago.
const triesKept = time.Minute

// tries keep the tries of a request apart that reach one manager: one at a time writes, and none after a later one, which may
// have been refused. The zero value is ready; it is safe for concurrent use.
type tries struct {
	mu sync.Mutex
	of map[string]*tried // by the request's ID
}

type tried struct {
	writing chan struct{} // capacity 1
	last    int           // the latest try that has come
	here    int           // how many are here
}

// begin waits until a try may write. end must be called after it.
func (t *tries) begin(ctx context.Context, r Request) (end func(), err error) {
	t.mu.Lock()
	q := t.of[r.ID]
	if q == nil {
		if t.of == nil {
			t.of = map[string]*tried{}
		}

		q = &tried{writing: make(chan struct{}, 1)}
		t.of[r.ID] = q
	}

	q.here++
	q.last = max(q.last, r.Try)
	t.mu.Unlock()
	select {
	case q.writing <- struct{}{}:
	case <-ctx.Done():
		t.leave(r.ID, q)
		return nil, context.Cause(ctx)
	}

	end = func() {
		<-q.writing
		t.leave(r.ID, q)
	}
	t.mu.Lock()
	late := r.Try < q.last
	t.mu.Unlock()
	if late {
		end()
		return nil, errdefs.ErrUnavailable.WithMessage("the request was repeated meanwhile")
	}

	return end, nil
}

func (t *tries) leave(id string, q *tried) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q.here--
	switch {
	case q.here > 0:
	case q.last == 0:
		delete(t.of, id)
	default:
		time.AfterFunc(triesKept, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			if q.here == 0 && t.of[id] == q {
				delete(t.of, id)
			}
		})
	}
}
