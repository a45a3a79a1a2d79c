package daemon

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// readAhead lets a command ask at once what it will need one after the other, which saves a slow link's round trips.
// The answers last until the command changes something, or begins to wait.
type readAhead struct {
	isAllowed atomic.Bool
	answers   atomic.Pointer[sync.Map] // of func() (T, error), by the key of [Recall]
}

type (
	readAheadKey struct{}
	fillingKey   struct{}
)

// WithReadAhead returns a context with answers of its own for [ReadAhead], none so far.
func WithReadAhead(ctx context.Context) context.Context {
	return context.WithValue(ctx, readAheadKey{}, &readAhead{})
}

func readAheadOf(ctx context.Context) *readAhead {
	if a, ok := ctx.Value(readAheadKey{}).(*readAhead); ok {
		return a
	}
	return &readAhead{}
}

// AllowReadAhead is for a connection on which a round trip may be slow, and one more request at a time is cheap.
func AllowReadAhead(ctx context.Context) { readAheadOf(ctx).isAllowed.Store(true) }

// ReadAhead starts the reads if that is allowed, and keeps what they get through [Do] and [Recall].
func ReadAhead(ctx context.Context, reads ...func(context.Context)) {
	a := readAheadOf(ctx)
	if !a.isAllowed.Load() {
		return
	}

	answers := &sync.Map{}
	a.answers.Store(answers)
	for _, read := range reads {
		go func() {
			ctx, cancel := context.WithTimeout(context.WithValue(ctx, fillingKey{}, answers), MaxSilence)
			defer cancel()
			read(ctx)
		}()
	}
}

// HasReadAhead reports whether the answers of [ReadAhead] still count.
func HasReadAhead(ctx context.Context) bool { return readAheadOf(ctx).answers.Load() != nil }

// DropReadAhead ends them.
func DropReadAhead(ctx context.Context) { readAheadOf(ctx).answers.Store(nil) }

func isReadingAhead(ctx context.Context) bool { return ctx.Value(fillingKey{}) != nil }

// Recall returns what has been read ahead under key, or else calls fetch. Callers must not change the value.
func Recall[T any](ctx context.Context, key string, fetch func() (T, error)) (T, error) {
	if answers, ok := ctx.Value(fillingKey{}).(*sync.Map); ok {
		answer, _ := answers.LoadOrStore(key, sync.OnceValues(fetch))
		return answer.(func() (T, error))()
	}

	if answers := readAheadOf(ctx).answers.Load(); answers != nil {
		if answer, ok := answers.Load(key); ok {
			if value, err := answer.(func() (T, error))(); err == nil {
				return value, nil
			}
		}
	}
	return fetch()
}

// sendOrRecall answers a plain GET by [Recall].
func sendOrRecall(client *http.Client, req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	if req.Method != http.MethodGet {
		DropReadAhead(ctx)
	}
	if req.Method != http.MethodGet || len(req.Header) > 1 { // every request has a User-Agent
		return client.Do(req)
	}

	respond, err := Recall(ctx, req.URL.String(), func() (func() *http.Response, error) {
		resp, err := client.Do(req)
		if err != nil || !isReadingAhead(ctx) {
			return func() *http.Response { return resp }, err
		}
		defer resp.Body.Close()

		body, err := io.ReadAll(io.LimitReader(resp.Body, MaxLongResponse))
		return func() *http.Response {
			again := *resp
			again.Body = io.NopCloser(bytes.NewReader(body))
			return &again
		}, err
	})
	return respond(), err
}
