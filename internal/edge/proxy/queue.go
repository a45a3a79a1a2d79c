package proxy

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// maxQueued is how many requests of one route may wait through a planned gap. Each keeps its connection and a
	// goroutine or two.
	maxQueued = 2000
	// releaseInterval spaces the requests out when a task is ready. All at once would overflow its listen backlog.
	releaseInterval = 2 * time.Millisecond
	// retryAfter is the value of Retry-After, in seconds, for a request that finds the queue full.
	retryAfter = "5"
)

// requestQueue lets the requests of an upstream wait while Shoal replaces the last task of its service. See ADR 113.
type requestQueue struct {
	mu       sync.Mutex
	gap      gap.Gap
	deadline time.Time
	ended    chan struct{} // closed when the gap is over; nil while there is none
	waiting  int
	arrivals int // in this gap
}

// follow opens or ends the queue for a new configuration. g is zero if the upstream has a task, or no planned gap.
func (q *requestQueue) follow(g gap.Gap) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if g == q.gap {
		return
	}
	if q.ended != nil {
		close(q.ended)
	}

	q.gap, q.ended, q.arrivals = g, nil, 0
	if g.IsOpen() {
		q.ended, q.deadline = make(chan struct{}), time.Now().Add(g.Length)
	}
}

// queueResult is how a request leaves a [requestQueue].
type queueResult int

const (
	noGap queueResult = iota // there was nothing to wait for, or the time is up
	gapEnded
	queueFull
	clientLeft
)

// wait blocks until the gap is over. It does not read the request's body.
func (q *requestQueue) wait(r *http.Request) queueResult {
	q.mu.Lock()
	ended, left, position := q.ended, time.Until(q.deadline), min(q.arrivals, maxQueued)
	switch {
	case ended == nil || left <= 0:
		q.mu.Unlock()
		return noGap
	case q.waiting >= maxQueued:
		q.mu.Unlock()
		return queueFull
	}
	q.waiting++
	q.arrivals++
	q.mu.Unlock()

	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.waiting--
	}()

	result := awaitEnd(r, ended, left)
	if result == gapEnded && wait.Sleep(r.Context(), time.Duration(position)*releaseInterval) != nil {
		return clientLeft
	}
	return result
}

// awaitEnd waits until ended is closed, the time is up, or the client has left.
func awaitEnd(r *http.Request, ended <-chan struct{}, timeout time.Duration) queueResult {
	expiry := time.NewTimer(timeout)
	defer expiry.Stop()

	// The server of HTTP/1 watches a connection only once the request's body has been read.
	var poll <-chan time.Time
	hasHungUp := func() bool { return false }
	if conn, ok := r.Context().Value(trackedConnKey{}).(*trackedConn); ok && r.ProtoMajor == 1 && r.ContentLength != 0 {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		poll, hasHungUp = ticker.C, conn.hasHungUp
	}

	for !hasHungUp() {
		select {
		case <-ended:
			if hasHungUp() {
				return clientLeft
			}
			return gapEnded
		case <-expiry.C:
			return noGap
		case <-r.Context().Done():
			return clientLeft
		case <-poll:
		}
	}
	return clientLeft
}

// findGap returns the planned gap of one of the upstream's services, or the zero value.
func (u *upstream) findGap(c *httproute.Config) gap.Gap {
	for _, name := range u.spec.Services {
		if g := c.Services[name].Gap; g.IsOpen() {
			return g
		}
	}
	return gap.Gap{}
}

// setBackends gives the upstream a copy of list, and opens or ends its queue. A request that finds no backend must find
// the queue open, and a request that leaves the queue must find the backends.
func (u *upstream) setBackends(list []*backend, c *httproute.Config) {
	if len(list) == 0 {
		u.queue.follow(u.findGap(c))
	}
	if current := u.backends.Load(); current == nil || !slices.Equal(*current, list) {
		u.backends.Store(new(slices.Clone(list)))
	}
	if len(list) > 0 {
		u.queue.follow(gap.Gap{})
	}
}

// adoptQueues sends the requests that wait at a route of old, which t has compiled anew, on to the tasks of t. A deploy
// may change a route and replace its only task at once.
func (t *table) adoptQueues(old *table) {
	t.retired = slices.DeleteFunc(slices.Clone(old.retired), (*upstream).isQueueEmpty)
	if !t.config.SharesRoutes(old.config) {
		isKept := map[*route]bool{}
		for _, r := range t.routes {
			isKept[r] = true
		}

		for _, r := range old.routes {
			if !isKept[r] {
				t.retired = append(t.retired, slices.DeleteFunc(slices.Clone(r.upstreams), (*upstream).isQueueEmpty)...)
			}
		}
	}

	for _, u := range t.retired {
		var list []*backend
		for key, b := range t.backends {
			if slices.Contains(u.spec.Services, key.service) && (u.spec.Port == 0 || key.addr.Port() == u.spec.Port) {
				list = append(list, b)
			}
		}
		u.setBackends(list, t.config)
	}
}

func (u *upstream) isQueueEmpty() bool {
	u.queue.mu.Lock()
	defer u.queue.mu.Unlock()
	return u.queue.waiting == 0
}

// awaitTask waits while the upstream has no task because of a planned gap. It returns nil if there is a task now.
func (u *upstream) awaitTask(r *http.Request) error {
	for len(*u.backends.Load()) == 0 {
		switch u.queue.wait(r) {
		case gapEnded:
		case queueFull:
			return errQueueFull
		case clientLeft:
			return errNoTasks
		case noGap:
			if len(*u.backends.Load()) == 0 { // the gap may have ended just before the call
				return errNoTasks
			}
		}
	}
	return nil
}
