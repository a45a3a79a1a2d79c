package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// defaultCheckInterval and defaultCheckTimeout are Traefik's.
	defaultCheckInterval = 30 * time.Second
	defaultCheckTimeout  = 5 * time.Second
	// minCheckInterval is also the default for a task that has failed. A new one may not listen yet, and must be back
	// before an update has replaced the others.
	minCheckInterval  = time.Second
	maxCheckRedirects = 10
	maxCheckBodyBytes = 4 << 10

	// The request and the good response of gRPC's health protocol, for the whole server: an empty message, and one
	// whose first field is 1.
	grpcCheckPath = "/grpc.health.v1.Health/Check"
	grpcCheck     = "\x00\x00\x00\x00\x00"
	grpcServing   = "\x00\x00\x00\x00\x02\x08\x01"
)

// healthChecker asks one task whether it should get requests. It connects to that task alone, whatever the check or
// a redirect names.
type healthChecker struct {
	spec   *httproute.HealthCheck
	target *backend
}

func newHealthChecker(key backendKey, spec *httproute.HealthCheck) healthChecker {
	key.addr = netip.AddrPortFrom(key.addr.Addr(), cmp.Or(spec.Port, key.addr.Port()))
	key.scheme = cmp.Or(spec.Scheme, key.scheme)
	if spec.Mode == "grpc" && key.scheme == "http" {
		key.scheme = "h2c"
	}
	return healthChecker{spec, newBackend(key)}
}

// startChecks checks b's health until it is closed. As in Traefik, b counts as healthy until a check fails.
func (b *backend) startChecks(checker healthChecker) {
	ctx, cancel := context.WithCancel(context.Background())
	b.stopChecks = cancel

	go func() {
		defer checker.target.close()
		for {
			pause := cmp.Or(checker.spec.Interval, defaultCheckInterval)
			if err := checker.check(ctx); err != nil {
				b.unhealthy.Store(new(err.Error()))
				pause = checker.spec.UnhealthyInterval
			} else {
				b.unhealthy.Store(nil)
			}

			if wait.Sleep(ctx, max(pause, minCheckInterval)) != nil {
				return
			}
		}
	}()
}

func (c healthChecker) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.spec.Timeout, defaultCheckTimeout))
	defer cancel()

	req, err := c.newRequest(ctx)
	if err != nil {
		return err
	}

	client := http.Client{Transport: c.target.transport, CheckRedirect: c.checkRedirect}
	resp, err := client.Do(req)
	switch {
	case errors.Is(err, errNotConnected):
		return errNotConnected
	case err != nil: // its text may quote anything that the task sent
		return errors.New("no valid response in time")
	}
	defer resp.Body.Close()

	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxCheckBodyBytes)) // the status decides
	switch status := resp.StatusCode; {
	case c.spec.Mode == "grpc" && string(body) != grpcServing:
		return errors.New("the status is not SERVING")
	case c.spec.Status != 0 && status != c.spec.Status, c.spec.Status == 0 && status >= http.StatusBadRequest:
		return fmt.Errorf("status %d", status)
	}
	return nil
}

func (c healthChecker) newRequest(ctx context.Context) (*http.Request, error) {
	method, target, body := c.spec.Method, "/"+strings.TrimPrefix(c.spec.Path, "/"), ""
	if c.spec.Mode == "grpc" {
		method, target, body = http.MethodPost, grpcCheckPath, grpcCheck
	}

	origin := url.URL{Scheme: strings.Replace(c.target.scheme, "h2c", "http", 1), Host: c.target.addr}
	req, err := http.NewRequestWithContext(ctx, method, origin.String()+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Host = cmp.Or(c.spec.Hostname, req.Host)
	for name, value := range c.spec.Headers {
		req.Header.Set(name, value)
	}
	if c.spec.Mode == "grpc" {
		req.Header.Set("Content-Type", "application/grpc")
		req.Header.Set("Te", "trailers")
	}

	return req, nil
}

// checkRedirect lets a redirect that leaves the task count as its response.
func (c healthChecker) checkRedirect(next *http.Request, via []*http.Request) error {
	first := via[0]
	stays := next.URL.Scheme == first.URL.Scheme && (next.URL.Host == first.URL.Host || next.URL.Host == first.Host)
	switch {
	case !stays || c.spec.FollowRedirects != nil && !*c.spec.FollowRedirects:
		return http.ErrUseLastResponse
	case len(via) > maxCheckRedirects:
		return errors.New("too many redirects")
	}
	return nil
}
