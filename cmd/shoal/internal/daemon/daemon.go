// Package daemon calls the API endpoints that Shoal adds to Docker's, and prints their responses. It serves the
// packages that implement Shoal's own commands and defines no command itself.
package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/containerd/errdefs/pkg/errhttp"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
)

// ManagerAnnotations returns the annotations with which docker/cli marks commands that need a manager.
func ManagerAnnotations() map[string]string {
	return map[string]string{"version": "1.24", "swarm": "manager"}
}

// The read limits of responses, in bytes.
const (
	MaxShortResponse = 64 << 10 // an error, or another whose size does not depend on the swarm's
	MaxLongResponse  = 64 << 20 // a list
)

// maxIdleTime ends a kept connection before a router may forget it. The API client has the same.
const maxIdleTime = 30 * time.Second

// Do sends a request to the daemon of the current context. Any status other than 200 becomes an error worded like
// Docker's. On success the caller must close the response body.
func Do(
	ctx context.Context,
	cli command.Cli,
	method, path, contentType string,
	body io.Reader,
) (*http.Response, error) {
	api := cli.Client()
	req, err := http.NewRequestWithContext(ctx, method, "http://shoald"+path, body)
	if err != nil {
		return nil, err
	}

	if h, ok := cli.(interface{ Header() http.Header }); ok {
		req.Header = h.Header()
	}

	req.Header.Set("User-Agent", shoalapi.UserAgent(release.Version()))

	// The API client knows of a dry run, since it alone passes through every wrapper of a Cli.
	if run, ok := api.(interface{ DryRunID() string }); ok {
		req.Header.Set(shoalapi.HeaderDryRun, run.DryRunID())
	}

	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}

	if node := os.Getenv(EnvNode); node != "" && req.Header.Get(shoalapi.HeaderNode) == "" {
		req.Header.Set(shoalapi.HeaderNode, node)
	}

	transport, isKept := ctx.Value(keptTransportKey{}).(*http.Transport)
	if !isKept {
		transport = newTransport(api)
		transport.DisableKeepAlives = true
	}

	resp, err := sendOrRecall(&http.Client{Transport: transport}, req)
	if err != nil {
		// Prefer the API client's error for an unreachable daemon, which is more helpful.
		if _, perr := api.Ping(ctx, client.PingOptions{}); perr != nil {
			return nil, perr
		}

		return nil, fmt.Errorf("the daemon did not answer: %w", err)
	}

	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}
	return nil, readRefusal(resp)
}

type keptTransportKey struct{}

// KeepConnections returns a context in which [Do] reuses its connections, and a function that closes them. Over SSH
// each costs a login. All requests in that context go to api's daemon.
func KeepConnections(ctx context.Context, api client.APIClient) (_ context.Context, closeAll func()) {
	transport := newTransport(api)
	transport.IdleConnTimeout = maxIdleTime
	return context.WithValue(ctx, keptTransportKey{}, transport), transport.CloseIdleConnections
}

// newTransport returns a transport that connects like api.
func newTransport(api client.APIClient) *http.Transport {
	dial := api.Dialer()
	return &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}
}

// readRefusal returns the error that a response holds, and closes it.
func readRefusal(resp *http.Response) error {
	defer resp.Body.Close()

	var apiErr shoalapi.ErrorResponse
	err := json.NewDecoder(io.LimitReader(resp.Body, MaxShortResponse)).Decode(&apiErr)
	if err != nil || apiErr.Message == "" {
		apiErr.Message = resp.Status
	}

	return &responseError{apiErr.Message, resp.StatusCode, apiErr.Findings}
}

// responseError is a daemon's refusal. It matches the errdefs error of its status.
type responseError struct {
	message  string
	status   int
	findings []shoalapi.PlanFinding
}

func (e *responseError) Error() string { return "Error response from daemon: " + e.message }
func (e *responseError) Unwrap() error { return errhttp.ToNative(e.status) }

// WithoutPreamble returns a daemon's refusal in only its own words, and any other error as it is.
func WithoutPreamble(err error) error {
	if refusal, ok := errors.AsType[*responseError](err); ok {
		return bareError{refusal}
	}
	return err
}

type bareError struct{ *responseError }

func (e bareError) Error() string { return e.message }

// FindingsOf returns the findings for which the daemon has refused a request, if err is such a refusal.
func FindingsOf(err error) []shoalapi.PlanFinding {
	if refusal, ok := errors.AsType[bareError](WithoutPreamble(err)); ok {
		return refusal.findings
	}
	return nil
}
