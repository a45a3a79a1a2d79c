package proxy

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// authTimeout and maxAuthBodyBytes limit the response of an authentication server.
	authTimeout      = 30 * time.Second
	maxAuthBodyBytes = 1 << 20
)

// outsideTransport reaches authentication servers outside the swarm. The request's context bounds each step.
var outsideTransport = &http.Transport{
	MaxIdleConnsPerHost:    maxIdleConns,
	IdleConnTimeout:        backendIdleTimeout,
	TLSHandshakeTimeout:    headerTimeout,
	MaxResponseHeaderBytes: maxResponseHeaderBytes,
}

// authServer asks a server whether to admit requests.
type authServer struct {
	spec      *httproute.ForwardAuth
	transport http.RoundTripper
}

func (r *route) forwardAuth(spec *httproute.ForwardAuth, next http.Handler, onError errorHandler) (http.HandlerFunc, error) {
	server := authServer{spec, outsideTransport}
	if spec.Service != "" {
		u, err := url.Parse(spec.Address)
		if err != nil {
			return nil, err
		}

		port, err := strconv.ParseUint(cmp.Or(u.Port(), defaultPort(u.Scheme)), 10, 16)
		if err != nil {
			return nil, err
		}

		tasks := httproute.Upstream{Services: []string{spec.Service}, Port: uint16(port), Scheme: u.Scheme}
		server.transport = r.addUpstream(tasks)
	}

	return func(w http.ResponseWriter, req *http.Request) {
		approved, err := server.check(w, req)
		if err != nil {
			onError(w, req, fmt.Errorf("forwardauth: %w", err))
		} else if approved {
			next.ServeHTTP(w, req)
		}
	}, nil
}

// check reports whether the server approves r. It copies an approval's headers to r, and a refusal to w.
func (s authServer) check(w http.ResponseWriter, r *http.Request) (bool, error) {
	ctx, cancel := context.WithTimeout(r.Context(), authTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.spec.Address, nil)
	if err != nil {
		return false, err
	}

	req.Header = s.describeRequest(r)
	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxAuthBodyBytes))
	if err != nil {
		return false, err
	}

	if resp.StatusCode/100 != 2 {
		dropFramingHeaders(resp.Header)
		maps.Copy(w.Header(), resp.Header)
		w.WriteHeader(resp.StatusCode)
		_, _ = w.Write(body)
		return false, nil
	}

	for _, name := range s.spec.AuthResponseHeaders {
		replaceHeader(r.Header, name, resp.Header.Values(name)...)
	}

	return true, nil
}

// describeRequest returns the headers from which the server learns about r.
func (s authServer) describeRequest(r *http.Request) http.Header {
	h := r.Header.Clone()
	dropFramingHeaders(h)
	if wanted := s.spec.AuthRequestHeaders; len(wanted) > 0 {
		maps.DeleteFunc(h, func(name string, _ []string) bool {
			listed := slices.ContainsFunc(wanted, func(w string) bool { return strings.EqualFold(w, name) })
			return !listed && !strings.HasPrefix(name, "X-Forwarded-")
		})
	}

	// The server decides by these, so they must be what was routed even if a trusted proxy passed on others.
	h.Set("X-Forwarded-Host", r.Host)
	h.Set("X-Forwarded-For", exchangeOf(r).request.Client.String())
	h.Set("X-Forwarded-Method", r.Method)
	h.Set("X-Forwarded-Uri", r.URL.RequestURI())
	return h
}

func dropFramingHeaders(h http.Header) {
	for _, name := range []string{"Connection", "Keep-Alive", "Upgrade", "Te", "Trailer", "Expect", "Content-Length"} {
		delete(h, name)
	}
}
