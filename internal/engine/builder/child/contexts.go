package child

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/moby/buildkit/util/tracing"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// contextTransport serves uploaded build contexts to BuildKit as URLs, because BuildKit unpacks archives from URLs
// safely, in their own root. Requests for other URLs pass through.
type contextTransport struct{ daemon daemonClient }

// RoundTrip implements http.RoundTripper.
func (t contextTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != wire.ContextHost {
		return tracing.DefaultTransport.RoundTrip(r)
	}

	resp := &http.Response{
		Status:        "200 OK",
		StatusCode:    http.StatusOK,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        http.Header{},
		ContentLength: -1,
		Request:       r,
		Body:          http.NoBody,
	}
	if r.Method != http.MethodGet {
		resp.Status, resp.StatusCode = "405 Method Not Allowed", http.StatusMethodNotAllowed
		return resp, nil
	}

	id := strings.TrimPrefix(r.URL.Path, "/")
	open, first, err := t.daemon.open(r.Context(), wire.Call{Kind: wire.CallContext, Name: id})
	if err != nil {
		return nil, err
	}

	body, w := io.Pipe()
	go func() { _ = w.CloseWithError(receiveContext(r.Context(), open, first, w)) }() // until the body is closed
	resp.Body = body
	return resp, nil
}

// receiveContext writes the data of a reply and of those that follow to w, and ends the call.
func receiveContext(ctx context.Context, open *openCall, part wire.Reply, w io.Writer) (err error) {
	defer open.conn.Close()

	for err == nil && len(part.Data) > 0 {
		if _, err := w.Write(part.Data); err != nil {
			return err
		}

		part, err = open.receive(ctx)
	}

	return err
}
