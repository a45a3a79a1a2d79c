package console

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/httppipe"
	"shoal.dev/shoal/internal/lib/release"
)

// engineClient calls the Engine API within the process. The handler sees the caller's context, and so its person.
type engineClient struct{ handler http.Handler }

func (s *Server) engine() engineClient { return engineClient{s.cfg.API} }

// do sends in and decodes the response into out, both as JSON. Either may be nil.
func (c engineClient) do(ctx context.Context, method, path string, in, out any) error {
	body, err := c.open(ctx, method, path, in, http.Header{})
	if err != nil {
		return err
	}
	defer body.Close()

	if out == nil {
		return nil
	}
	return json.NewDecoder(body).Decode(out)
}

// open returns the body of a successful response. After an upgrade it can be written to. An [io.Reader] is sent as it
// is, and any other input as JSON.
func (c engineClient) open(ctx context.Context, method, path string, in any, h http.Header) (io.ReadCloser, error) {
	body, isRaw := in.(io.Reader)
	if in != nil && !isRaw {
		encoded, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}

		h.Set("Content-Type", "application/json")
		body = bytes.NewReader(encoded)
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://shoald"+path, body)
	if err != nil {
		return nil, err
	}
	req.Header = h
	req.Header.Set("User-Agent", shoalapi.UserAgent(release.Version()))

	resp, err := httppipe.NewTransport(c.newServer(ctx)).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp.Body, nil
	}
	defer resp.Body.Close()

	failure := &wire.Error{Status: resp.StatusCode, Message: resp.Status}
	_ = json.NewDecoder(resp.Body).Decode(failure) // otherwise the status is the message
	return nil, failure
}

func (c engineClient) newServer(ctx context.Context) *http.Server {
	return &http.Server{
		Handler:           c.handler,
		ReadHeaderTimeout: time.Minute,
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
}
