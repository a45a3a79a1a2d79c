package console

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/httpbody"
)

const (
	// Connections are kept, because a new one over SSH takes several round trips. A browser opens six.
	maxIdleConns = 6
	idleTimeout  = 5 * time.Minute
	// responseTimeout exceeds the time that a manager allows for an action.
	responseTimeout = 6 * time.Minute
)

// forwardedHeaders lists what a manager gets of a request's headers. It needs neither the token nor the cookies of
// other programs on 127.0.0.1.
var forwardedHeaders = []string{
	"Accept", "Accept-Encoding", "Content-Type", "If-None-Match",
	"Connection", "Upgrade", "Sec-WebSocket-Key", "Sec-WebSocket-Version",
}

// proxy passes the requests of a site to one swarm's console.
type proxy struct {
	swarm     Swarm
	site      *site
	transport *http.Transport
}

func startProxy(ctx context.Context, swarm Swarm, port uint16) (*proxy, error) {
	s, err := startSite(ctx, swarm.Name, port)
	if err != nil {
		return nil, err
	}

	p := &proxy{swarm: swarm, site: s, transport: &http.Transport{
		DialContext:           func(ctx context.Context, _, _ string) (net.Conn, error) { return swarm.Dial(ctx) },
		MaxIdleConnsPerHost:   maxIdleConns,
		IdleConnTimeout:       idleTimeout,
		ResponseHeaderTimeout: responseTimeout,
		DisableCompression:    true,
	}}
	context.AfterFunc(ctx, p.transport.CloseIdleConnections)

	s.mux.Handle("/", &httputil.ReverseProxy{
		Rewrite:   rewriteRequest,
		Transport: p.transport,
		ErrorLog:  log.New(io.Discard, "", 0), // the page reports a broken stream
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			writeError(w, http.StatusBadGateway, p.unreachable(err).Error())
		},
	})
	return p, nil
}

func rewriteRequest(r *httputil.ProxyRequest) {
	u := r.Out.URL
	u.Scheme, u.Host = "http", "shoald"
	u.Path, u.RawPath = shoalapi.PathConsole+u.Path, ""

	header := http.Header{}
	for _, name := range forwardedHeaders {
		if value := r.Out.Header.Get(name); value != "" {
			header.Set(name, value)
		}
	}
	r.Out.Header = header
	httpbody.KeepEnd(r.Out)
}

func (p *proxy) unreachable(err error) error {
	return fmt.Errorf("cannot reach the daemon at %s: %w", p.swarm.Host, err)
}

func (p *proxy) fetchStatus(ctx context.Context) (*wire.Status, error) {
	const statusURL = "http://shoald" + shoalapi.PathConsole + "/api/views/status"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, statusURL, nil)
	if err != nil {
		return nil, err
	}

	resp, err := p.transport.RoundTrip(req)
	if err != nil {
		return nil, p.unreachable(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode == http.StatusForbidden {
		return nil, fmt.Errorf(
			"opening the console of %s with this command requires the admin role: open its URL in a browser",
			p.swarm.Host)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the daemon at %s has no console (status %d): upgrade it to this version of Shoal",
			p.swarm.Host, resp.StatusCode)
	}

	var status wire.Status
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxMessageSize)).Decode(&status); err != nil {
		return nil, p.unreachable(err)
	}
	return &status, nil
}
