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

// open returns the body of a successful response. After an upgrade it can be written to.
func (c engineClient) open(ctx context.Context, method, path string, in any, h http.Header) (io.ReadCloser, error) {
	var body bytes.Buffer
	if in != nil {
		h.Set("Content-Type", "application/json")
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return nil, err
		}
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://shoald"+path, &body)
	if err != nil {
		return nil, err
	}
	req.Header = h

	resp, err := c.newTransport(ctx).RoundTrip(req)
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

func (c engineClient) newTransport(ctx context.Context) *http.Transport {
	dial := func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		_ = c.newServer(ctx).Serve(&singleListener{Conn: theirs}) // returns at once, and goes on serving the pipe
		return ours, nil
	}
	return &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}
}

func (c engineClient) newServer(ctx context.Context) *http.Server {
	return &http.Server{
		Handler:           c.handler,
		ReadHeaderTimeout: time.Minute,
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
}

// singleListener accepts one connection.
type singleListener struct {
	net.Conn
	accepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.Conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.LocalAddr() }
func (l *singleListener) Close() error   { return nil }
