package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/consensus"
	"shoal.dev/shoal/internal/control"
)

const (
	// requestHeader has a [control.Request] from the manager that was asked to the one that leads.
	requestHeader = "Shoal-Request"
	// repeatWait is how long a change is repeated: a few elections.
	repeatWait = 15 * time.Second
	// maxRepeated is the largest request in bytes that is kept for another try; the store takes no larger ones.
	maxRepeated = 4 << 20
)

var recordID = regexp.MustCompile(`^[0-9a-z]{25}$`)

// identify gives a request to another manager the identity that its context has.
func identify(r *http.Request) {
	if c, ok := control.RequestOf(r.Context()); ok {
		r.Header.Set(requestHeader, fmt.Sprint(c.ID, " ", c.Since, " ", c.Try))
	} else {
		r.Header.Del(requestHeader)
	}
}

// identified has the identity of another manager's request in its context.
func identified(r *http.Request) *http.Request {
	var c control.Request
	if n, _ := fmt.Sscanf(r.Header.Get(requestHeader), "%s %d %d", &c.ID, &c.Since, &c.Try); n != 3 || !recordID.MatchString(c.ID) {
		return r
	}
	return r.WithContext(control.WithRequest(r.Context(), c))
}

// fate is what the answer to a change says of it.
type fate int

const (
	known fate = iota // it was made, or refused
	away              // nobody could make it now
	open              // it may have been made, or may still be
)

func fateOf(text string, unavailable bool) fate {
	switch {
	case strings.Contains(text, consensus.ErrUnknownOutcome.Error()):
		return open
	case unavailable:
		return away
	}
	return known
}

// once repeats a change while nobody knows whether it was made, as when the leader has changed meanwhile, for [repeatWait] at
// most, and says whether it is known. It is made once at most, because every try has the same identity in its context. since is
// the log's entry that this manager has.
func once(ctx context.Context, since uint64, try func(context.Context) fate) bool {
	within, cancel := context.WithTimeout(ctx, repeatWait)
	defer cancel()
	for r := (control.Request{ID: cluster.NewID(), Since: since}); ; r.Try++ {
		if f := try(control.WithRequest(ctx, r)); f == known || f == away && r.Try == 0 {
			return true
		}

		select {
		case <-time.After(leaderPoll):
		case <-within.Done():
			return false
		}
	}
}

// serveOnce has a change of the API made as [once] does.
func serveOnce(w http.ResponseWriter, r *http.Request, since uint64, change http.HandlerFunc) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxRepeated+1))
	if err != nil || len(body) > maxRepeated { // whoever reads it says what is wrong with it
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))
		change(w, r)
		return
	}

	var first, last *kept
	if !once(r.Context(), since, func(ctx context.Context) fate {
		try := r.Clone(ctx)
		try.Body, try.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		last = &kept{header: http.Header{}, status: http.StatusOK}
		change(last, try)
		if first == nil {
			first = last
		}

		if last.status < http.StatusBadRequest {
			return known
		}

		return fateOf(last.body.String(), last.status == http.StatusServiceUnavailable)
	}) {
		last = first // it says that nobody knows
	}

	last.to(w)
}

// doOnce has a change made as [once] does.
func doOnce(ctx context.Context, since uint64, change func(context.Context) error) error {
	var first, last error
	if once(ctx, since, func(ctx context.Context) fate {
		last = change(ctx)
		if first == nil {
			first = last
		}

		if last == nil {
			return known
		}

		return fateOf(last.Error(), errdefs.IsUnavailable(last))
	}) {
		return last
	}

	return first
}

// kept is an http.ResponseWriter that keeps what is answered.
type kept struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *kept) Header() http.Header         { return a.header }
func (a *kept) WriteHeader(status int)      { a.status = status }
func (a *kept) Write(b []byte) (int, error) { return a.body.Write(b) }

func (a *kept) to(w http.ResponseWriter) {
	for k, v := range a.header {
		w.Header()[k] = v
	}
	w.WriteHeader(a.status)
	_, _ = w.Write(a.body.Bytes()) // the client is gone if this fails
}
