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

// pause is the reason why an upstream lacks a task on purpose. At most one of its parts is set.
type pause struct {
	gap gap.Gap
	// nap identifies a sleep, through which each request waits for patience at most.
	nap      uint64
	patience time.Duration
}

// requestQueue lets the requests of an upstream wait while Shoal replaces the last task of its service, or wakes it.
type requestQueue struct {
	mu       sync.Mutex
	pause    pause
	deadline time.Time     // of a gap
	ended    chan struct{} // closed when the pause is over; nil while there is none
	waiting  int
	arrivals int // in this gap
}

// follow opens or ends the queue for a new configuration. p is zero if the upstream has a task, or lacks it unplanned.
func (q *requestQueue) follow(p pause) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if p == q.pause {
		return
	}
	if q.ended != nil {
		close(q.ended)
	}

	q.pause, q.ended, q.arrivals = p, nil, 0
	if p != (pause{}) {
		q.ended, q.deadline = make(chan struct{}), time.Now().Add(p.gap.Length)
	}
}

// queueResult is how a request leaves a [requestQueue].
type queueResult int

const (
	noGap queueResult = iota // there was nothing to wait for, or the time is up
	gapEnded
	queueFull
	clientLeft
	stillWaking // a browser has waited long enough
)

// wait blocks until the pause is over. It does not read the request's body. It calls askToWake if the service sleeps.
func (q *requestQueue) wait(r *http.Request, askToWake func() (done func(isServed bool))) (result queueResult) {
	q.mu.Lock()
	ended, left, position := q.ended, time.Until(q.deadline), min(q.arrivals, maxQueued)
	isAsleep := q.pause.nap != 0
	if isAsleep { // a nap has no end, so each request has its own time
		left, position = q.pause.patience, q.waiting
	}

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

	getsPage := isAsleep && willReload(r)
	if getsPage {
		left = browserPatience
	}
	if isAsleep {
		done := askToWake()
		defer func() { done(result == gapEnded) }()
	}

	result = awaitEnd(r, ended, left)
	switch {
	case result == noGap && getsPage:
		return stillWaking
	case result == gapEnded && wait.Sleep(r.Context(), time.Duration(position)*releaseInterval) != nil:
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

// findPause returns the sleep or the planned gap of one of the upstream's services, or the zero value.
func (u *upstream) findPause(c *httproute.Config) pause {
	for _, name := range u.spec.Services {
		switch svc := c.Services[name]; {
		case svc.Sleep.Nap != 0:
			return pause{nap: svc.Sleep.Nap, patience: svc.Sleep.Patience}
		case svc.Gap.IsOpen():
			return pause{gap: svc.Gap}
		}
	}
	return pause{}
}

// setBackends gives the upstream a copy of list, and opens or ends its queue. A request that finds no backend must find
// the queue open, and a request that leaves the queue must find the backends.
func (u *upstream) setBackends(list []*backend, c *httproute.Config) {
	if len(list) == 0 {
		u.queue.follow(u.findPause(c))
	}
	if current := u.backends.Load(); current == nil || !slices.Equal(*current, list) {
		u.backends.Store(new(slices.Clone(list)))
	}
	if len(list) > 0 {
		u.queue.follow(pause{})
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

// awaitTask waits while the upstream has no task because of a [pause]. It returns nil if there is a task now.
func (u *upstream) awaitTask(r *http.Request) error {
	for len(*u.backends.Load()) == 0 {
		switch u.queue.wait(r, u.askToWake) {
		case gapEnded:
		case stillWaking:
			return u.explainLongWake()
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
