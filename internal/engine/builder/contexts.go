package builder

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/util/tracing"
)

// contextHost is the host in the URLs of uploaded build contexts. No real host ends in .invalid.
const contextHost = "context.shoal.invalid"

// uploadedContexts holds the build contexts that clients are sending to the daemon. Each can be read only once.
type uploadedContexts struct {
	readers sync.Map // by ID
}

// register makes a build context available at url until done is called.
func (u *uploadedContexts) register(r io.Reader) (url string, done func()) {
	id := identity.NewID()
	u.readers.Store(id, r)
	return "http://" + contextHost + "/" + id, func() { u.readers.Delete(id) }
}

// send passes a context on to BuildKit. It returns when ctx ends, even if the client is silent.
func (u *uploadedContexts) send(ctx context.Context, id string, replies *gob.Encoder) error {
	found, _ := u.readers.LoadAndDelete(id)
	upload, ok := found.(io.Reader)
	if !ok {
		return fmt.Errorf("build context %s was already read, or its client has disconnected", id)
	}

	copied := make(chan error, 1)
	go func() { // until the client's request ends
		_, err := io.Copy(replyWriter{replies}, upload)
		copied <- err
	}()

	select {
	case err := <-copied:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// replyWriter sends what is written as replies.
type replyWriter struct{ replies *gob.Encoder }

func (w replyWriter) Write(data []byte) (int, error) {
	for chunk := range slices.Chunk(data, packetSize) {
		if err := w.replies.Encode(reply{Data: chunk}); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}

// contextTransport serves uploaded build contexts to BuildKit as URLs, because BuildKit unpacks archives from URLs
// safely, in their own root. Requests for other URLs pass through.
type contextTransport struct{ daemon daemonClient }

// RoundTrip implements http.RoundTripper.
func (t contextTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != contextHost {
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

	open, first, err := t.daemon.open(r.Context(), call{Kind: callContext, Name: strings.TrimPrefix(r.URL.Path, "/")})
	if err != nil {
		return nil, err
	}

	body, w := io.Pipe()
	go func() { _ = w.CloseWithError(receiveContext(r.Context(), open, first, w)) }() // until the body is closed
	resp.Body = body
	return resp, nil
}

// receiveContext writes the data of a reply and of those that follow to w, and ends the call.
func receiveContext(ctx context.Context, open *openCall, part reply, w io.Writer) (err error) {
	defer open.conn.Close()

	for err == nil && len(part.Data) > 0 {
		if _, err := w.Write(part.Data); err != nil {
			return err
		}

		part, err = open.receive(ctx)
	}

	return err
}
