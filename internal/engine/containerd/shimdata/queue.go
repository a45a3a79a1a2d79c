package shimdata

import "sync"

// maxQueuedBytes is how much output each side of the attach socket buffers before a slow client blocks the container.
// The value is Docker's.
const maxQueuedBytes = 1 << 20

// Queue buffers output for a consumer that is slower than the container. It is safe for concurrent use.
type Queue struct {
	mu        sync.Mutex
	changed   sync.Cond
	items     [][]byte
	size      int
	unbounded bool
	finished  bool
	dropped   bool
}

// NewQueue returns an empty Queue.
func NewQueue() *Queue {
	q := &Queue{}
	q.changed.L = &q.mu
	return q
}

// Push appends b, blocking while the queue is full, and takes ownership of it. It returns false if the queue is
// finished or dropped.
func (q *Queue) Push(b []byte) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	for q.size >= maxQueuedBytes && !q.unbounded && !q.finished && !q.dropped {
		q.changed.Wait()
	}

	if q.finished || q.dropped {
		return false
	}

	q.items = append(q.items, b)
	q.size += len(b)
	q.changed.Broadcast()
	return true
}

// Offer appends b without blocking and takes ownership of it. It returns false if the queue is finished or dropped,
// or is not empty and would exceed limit bytes.
func (q *Queue) Offer(b []byte, limit int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.finished || q.dropped || q.size > 0 && int64(q.size+len(b)) > limit {
		return false
	}

	q.items = append(q.items, b)
	q.size += len(b)
	q.changed.Broadcast()
	return true
}

// Pop waits for and removes the oldest item. more is false once the queue is dropped, or finished and empty.
func (q *Queue) Pop() (b []byte, more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for len(q.items) == 0 && !q.finished && !q.dropped {
		q.changed.Wait()
	}

	if q.dropped || len(q.items) == 0 {
		return nil, false
	}

	b = q.items[0]
	q.items = q.items[1:]
	q.size -= len(b)
	q.changed.Broadcast()
	return b, true
}

// LiftLimit removes the size limit, so that Push never blocks. Call it once the container has exited and little output
// remains.
func (q *Queue) LiftLimit() { q.setFlag(&q.unbounded) }

// Finish rejects further items. Queued items can still be popped.
func (q *Queue) Finish() { q.setFlag(&q.finished) }

// Drop discards the queued items and unblocks Push and Pop.
func (q *Queue) Drop() { q.setFlag(&q.dropped) }

func (q *Queue) setFlag(flag *bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	*flag = true
	q.changed.Broadcast()
}
