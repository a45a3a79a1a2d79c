package team

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/wait"
)

// reviewInterval is how often the open requests are compared with the records. One that is outdated at two reviews is
// ended, which leaves the request that has removed its own token the time to say so.
const reviewInterval = 400 * time.Millisecond

// requestTable holds the signed-in requests under way, among them streams, shells and builds.
type requestTable struct {
	added chan struct{} // wakes reviewRequests

	mu   sync.Mutex
	open map[*openRequest]bool // whether it was outdated at the last review
}

type openRequest struct {
	session *cluster.Session
	grants  []cluster.Grant
	end     func()
}

func newRequestTable() *requestTable {
	return &requestTable{added: make(chan struct{}, 1), open: map[*openRequest]bool{}}
}

// add has end called when the session is over or its roles change, but never after remove has returned.
func (t *requestTable) add(r *http.Request, session *cluster.Session, who roles.Person, end func()) (remove func()) {
	request := &openRequest{session, who.Grants, end}
	conn := connOf(r)
	conn.signedIn.Add(1)

	t.mu.Lock()
	t.open[request] = false
	t.mu.Unlock()
	wait.Wake(t.added)

	return func() {
		t.mu.Lock()
		delete(t.open, request)
		t.mu.Unlock()
		conn.signedIn.Add(-1)
	}
}

// endOutdated ends the requests that were outdated at the last call, marks those that are now, and returns how many
// are open.
func (t *requestTable) endOutdated(isOutdated func(*openRequest) bool) (open int) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for r, marked := range t.open {
		if marked {
			r.end()
			delete(t.open, r)
		} else if isOutdated(r) {
			t.open[r] = true
		}
	}
	return len(t.open)
}

// reviewRequests ends outdated requests until ctx is done. It sleeps while none is open.
func (s *Server) reviewRequests(ctx context.Context) {
	for {
		select {
		case <-s.requests.added:
		case <-ctx.Done():
			return
		}

		for wait.Sleep(ctx, reviewInterval) == nil && s.requests.endOutdated(s.isOutdated) > 0 {
		}
	}
}

func (s *Server) isOutdated(r *openRequest) bool {
	if r.session.Bearer && !s.replica.keepCurrent() {
		return true
	}

	session, ok := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), r.session.ID)
	if !ok || !s.cfg.Store.Now().Before(session.EndsAt) {
		return true
	}

	who, err := s.findPerson(session)
	return err != nil || !slices.Equal(who.Grants, r.grants)
}

// breakOff makes a request's reads and writes fail, so that its client sees an error. It does not block.
func breakOff(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 {
		connOf(r).Close()
		return
	}

	// The connection may carry other people's requests.
	stream := http.NewResponseController(w)
	past := time.Unix(1, 0)
	_ = stream.SetWriteDeadline(past) // HTTP/2 supports both
	_ = stream.SetReadDeadline(past)
}
