package builder

import (
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/util/tracing"
)

// contextHost is the host in the URLs of uploaded build contexts. No real host ends in .invalid.
const contextHost = "context.shoal.invalid"

// contextTransport serves uploaded build contexts to BuildKit as URLs, because BuildKit unpacks archives from URLs
// safely, in their own root. Requests for other URLs pass through.
type contextTransport struct {
	mu      sync.Mutex
	uploads map[string]*upload
}

// upload is a build context, which can be read only once.
type upload struct{ io.Reader }

// register makes a build context available at url until done is called.
func (t *contextTransport) register(r io.Reader) (url string, done func()) {
	id := identity.NewID()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.uploads[id] = &upload{r}
	return "http://" + contextHost + "/" + id, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.uploads, id)
	}
}

// RoundTrip implements http.RoundTripper.
func (t *contextTransport) RoundTrip(r *http.Request) (*http.Response, error) {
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

	t.mu.Lock()
	defer t.mu.Unlock()

	id := r.URL.Path[1:]
	u, ok := t.uploads[id]
	if !ok {
		return nil, fmt.Errorf("build context %s was already read, or its client has disconnected", id)
	}

	delete(t.uploads, id)
	resp.Body = io.NopCloser(u)
	return resp, nil
}
