package daemon

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// NodeCalls calls Shoal's own routes on nodes. Unlike [Do] it keeps its connection, which over SSH costs a login.
type NodeCalls struct{ transport *http.Transport }

// NewNodeCalls returns a NodeCalls that connects like api. The caller must close it.
func NewNodeCalls(api client.APIClient) NodeCalls { return NodeCalls{newTransport(api)} }

// Close closes the kept connection.
func (c NodeCalls) Close() { c.transport.CloseIdleConnections() }

// Post sends a request without a body, and expects a response without one.
func (c NodeCalls) Post(ctx context.Context, node, path string) error {
	resp, err := c.send(ctx, path, http.Header{shoalapi.HeaderNode: {node}}, http.StatusOK)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// Upgrade returns the connection that the route takes over. ctx bounds only the wait for it.
func (c NodeCalls) Upgrade(ctx context.Context, node, path string) (io.ReadWriteCloser, error) {
	header := http.Header{shoalapi.HeaderNode: {node}, "Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	resp, err := c.send(ctx, path, header, http.StatusSwitchingProtocols)
	if err != nil {
		return nil, err
	}

	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok {
		resp.Body.Close()
		return nil, fmt.Errorf("the daemon did not upgrade the connection for %s", path)
	}
	return conn, nil
}

func (c NodeCalls) send(ctx context.Context, path string, header http.Header, status int) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://shoald"+path, nil)
	if err != nil {
		return nil, err
	}

	req.Header = header
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("the daemon did not answer: %w", err)
	}
	if resp.StatusCode != status {
		return nil, readRefusal(resp)
	}

	return resp, nil
}
