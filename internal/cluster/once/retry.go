package once

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
)

const (
	retryTimeout  = 15 * time.Second // a few elections
	retryInterval = 50 * time.Millisecond
	maxBodyBytes  = 4 << 20 // the store takes no larger entry
)

// ErrUnknownOutcome means that leadership or the quorum was lost during a write: the entry may or may not be in the
// log. Managers recognize it by its text in each other's responses, so the text must not change.
var ErrUnknownOutcome = errors.New(
	"it is not known whether the change was made: the leader changed while it was being written")

// outcome is the result of one attempt.
type outcome int

const (
	outcomeFinal       outcome = iota // applied or refused
	outcomeUnavailable                // no leader took this attempt
	outcomeUnknown                    // may have been applied, or may still be
)

func classifyFailure(message string, unavailable bool) outcome {
	switch {
	case strings.Contains(message, ErrUnknownOutcome.Error()):
		return outcomeUnknown
	case unavailable:
		return outcomeUnavailable
	default:
		return outcomeFinal
	}
}

// Do calls change with a new [Request] in its context, and again while the outcome is unknown. If it stays unknown, Do
// returns the first attempt's error. since is the last log index that this manager has applied.
func Do(ctx context.Context, since uint64, change func(context.Context) error) error {
	return retry(ctx, since, func(ctx context.Context) (outcome, error) {
		err := change(ctx)
		if err == nil {
			return outcomeFinal, nil
		}

		return classifyFailure(err.Error(), errdefs.IsUnavailable(err)), err
	})
}

// Serve works like [Do] for an HTTP handler. It buffers the request's body and each attempt's response.
func Serve(w http.ResponseWriter, r *http.Request, since uint64, change http.HandlerFunc) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	if err != nil || len(body) > maxBodyBytes {
		// The handler hits the same problem and reports it as an API error.
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))
		change(w, r)
		return
	}

	response := retry(r.Context(), since, func(ctx context.Context) (outcome, *bufferedResponse) {
		attempt := r.Clone(ctx)
		attempt.Body = io.NopCloser(bytes.NewReader(body))
		attempt.ContentLength = int64(len(body))

		buffer := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
		change(buffer, attempt)
		if buffer.status < http.StatusBadRequest {
			return outcomeFinal, buffer
		}

		return classifyFailure(buffer.body.String(), buffer.status == http.StatusServiceUnavailable), buffer
	})

	response.copyTo(w)
}

// retry returns the first attempt's result, unless its outcome is unknown and a later attempt's is final.
func retry[T any](ctx context.Context, since uint64, attempt func(context.Context) (outcome, T)) T {
	window, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()

	r := Request{ID: cluster.NewID(), Since: since}
	firstOutcome, firstResult := attempt(withRequest(ctx, r))
	if firstOutcome != outcomeUnknown {
		return firstResult
	}

	for {
		select {
		case <-time.After(retryInterval):
		case <-window.Done():
			return firstResult
		}

		r.Attempt++
		if o, result := attempt(withRequest(ctx, r)); o == outcomeFinal {
			return result
		}
	}
}

// bufferedResponse is an http.ResponseWriter that holds the response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (b *bufferedResponse) Header() http.Header         { return b.header }
func (b *bufferedResponse) WriteHeader(status int)      { b.status = status }
func (b *bufferedResponse) Write(p []byte) (int, error) { return b.body.Write(p) }

func (b *bufferedResponse) copyTo(w http.ResponseWriter) {
	maps.Copy(w.Header(), b.header)
	w.WriteHeader(b.status)
	_, _ = w.Write(b.body.Bytes()) // fails only if the client is gone
}
