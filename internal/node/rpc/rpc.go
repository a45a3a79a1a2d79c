// Package rpc carries requests between nodes: JSON over HTTP on a link, with errors that keep their class and text.
//
// It defines the messages that packages node and manager share. Nodes of different versions exchange them, so paths
// and field names must not change. It opens no connections and authorizes nothing.
package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/httpbody"
)

// DialTimeout bounds opening a link to a manager. It is shorter than Swarm's 5 s, so that the caller has time to try
// another manager.
const DialTimeout = 3 * time.Second

// MaxBody limits requests and responses, in bytes. The largest is a certificate request.
const MaxBody = 64 << 10

// errorBody is the body of an error response. The HTTP status carries the error's class.
type errorBody struct {
	Message string `json:"message"`
}

// ReadRequest decodes a JSON request body. On failure it sends an error response and returns false.
func ReadRequest(w http.ResponseWriter, r *http.Request, into any) bool {
	return ReadLargeRequest(w, r, into, MaxBody)
}

// ReadLargeRequest is like [ReadRequest] for a body of up to limit bytes.
func ReadLargeRequest(w http.ResponseWriter, r *http.Request, into any, limit int64) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit)).Decode(into)
	if err != nil {
		Respond(w, nil, errdefs.ErrInvalidArgument.WithMessage("the request cannot be read: "+err.Error()))
	}

	return err == nil
}

// Handler serves a JSON request with the result of answer.
func Handler[In, Out any](answer func(context.Context, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		if ReadRequest(w, r, &in) {
			out, err := answer(r.Context(), in)
			Respond(w, out, err)
		}
	}
}

// Action is like [Handler] for a request without a result.
func Action[In any](do func(context.Context, In) error) http.HandlerFunc {
	return Handler(func(ctx context.Context, in In) (struct{}, error) { return struct{}{}, do(ctx, in) })
}

// errorClasses maps between errdefs classes and HTTP statuses.
var errorClasses = []struct {
	status int
	class  interface {
		error
		WithMessage(string) error
	}
}{
	{http.StatusBadRequest, errdefs.ErrInvalidArgument},
	{http.StatusForbidden, errdefs.ErrPermissionDenied},
	{http.StatusNotFound, errdefs.ErrNotFound},
	{http.StatusConflict, errdefs.ErrConflict},
	{http.StatusPreconditionFailed, errdefs.ErrFailedPrecondition},
	{http.StatusServiceUnavailable, errdefs.ErrUnavailable},
}

// Respond sends v as JSON, or an error response if err is not nil.
func Respond(w http.ResponseWriter, v any, err error) {
	status := http.StatusOK
	if err != nil {
		status = http.StatusInternalServerError
		for _, c := range errorClasses {
			if errors.Is(err, c.class) {
				status = c.status
			}
		}

		if errors.Is(err, store.ErrNotLeader) {
			status = http.StatusServiceUnavailable
			err = errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}

		v = errorBody{err.Error()}
	}

	httpbody.WriteJSON(w, status, v)
}

// Post sends in as JSON and decodes the response into out, unless out is nil. A remote error is returned with its
// original class and text.
func Post(ctx context.Context, c *http.Client, path string, in, out any) error {
	return PostLarge(ctx, c, path, in, out, MaxBody)
}

// PostLarge is like [Post] for a response of up to limit bytes.
func PostLarge(ctx context.Context, c *http.Client, path string, in, out any, limit int64) error {
	body, err := PostStream(ctx, c, path, in)
	if err != nil {
		return err
	}
	defer body.Close()

	data, err := io.ReadAll(io.LimitReader(body, limit))
	if err != nil || out == nil {
		return err
	}

	return json.Unmarshal(data, out)
}

// PostStream is like [Post], but returns the response's body, which the caller must close.
func PostStream(ctx context.Context, c *http.Client, path string, in any) (io.ReadCloser, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/json")
	once.SetHeader(req)
	roles.SetHeader(req)

	resp, err := c.Do(req)
	if err != nil {
		var urlErr *url.Error
		if errors.As(err, &urlErr) {
			return nil, urlErr.Err // the URL is a placeholder; the link determines the peer
		}

		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, ReadError(resp)
	}

	return resp.Body, nil
}

// ReadError returns the error that [Respond] has sent.
func ReadError(resp *http.Response) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, MaxBody))
	if err != nil {
		return err
	}

	var e errorBody
	if json.Unmarshal(data, &e) != nil || e.Message == "" {
		e.Message = fmt.Sprintf("the manager answered %s", resp.Status)
	}

	for _, c := range errorClasses {
		if c.status == resp.StatusCode {
			return c.class.WithMessage(e.Message)
		}
	}

	return errors.New(e.Message)
}

// RespondUnavailable sends a 503 response in the Engine API's error format.
func RespondUnavailable(w http.ResponseWriter, text string) {
	httpbody.WriteError(w, http.StatusServiceUnavailable, text)
}

// IsPermanent reports whether err is a definite rejection that every other manager would repeat.
func IsPermanent(err error) bool {
	return errdefs.IsFailedPrecondition(err) || errdefs.IsInvalidArgument(err) || errdefs.IsPermissionDenied(err)
}
