package setup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/yamux"

	"shoal.dev/shoal/internal/monitor/doctor"
)

// The protocol is HTTP over yamux. Other paths than these belong to the machine's Engine API.
const (
	lockPath  = "/setup/lock"
	factsPath = "/setup/facts"

	installPath = "/setup/install"

	// Greeting is the line that a machine prints before the protocol starts.
	Greeting = "shoal: serving"

	// maxMessageSize limits a JSON message or an error text, in bytes.
	maxMessageSize = 1 << 20
	// linkPatience is how long a ping may take. A link must so carry 20 kB/s.
	linkPatience = time.Minute
	// queryTimeout limits the requests that transfer no file. It includes the wait for the lock.
	queryTimeout = 5 * time.Minute
)

// ErrDisconnected means that a request got no response. The machine completes an installation that it has received.
var ErrDisconnected = errors.New("the connection broke")

// sessionConfig returns the settings of both ends. Pings let a machine release its lock when the client has vanished.
// They queue behind at most one window of data, which a link must carry within patience.
func sessionConfig(patience time.Duration) *yamux.Config {
	c := yamux.DefaultConfig()
	c.KeepAliveInterval = patience / 6
	c.ConnectionWriteTimeout = patience
	c.MaxStreamWindowSize = 1 << 20
	c.LogOutput = io.Discard
	return c
}

// Client controls a machine that runs `shoal setup --serve`.
type Client struct {
	session *yamux.Session
}

// NewClient takes over conn, from which the caller has read the [Greeting].
func NewClient(conn io.ReadWriteCloser) (*Client, error) {
	session, err := yamux.Client(conn, sessionConfig(linkPatience))
	if err != nil {
		return nil, err
	}

	return &Client{session}, nil
}

// Close closes the connection, which releases the machine's lock.
func (c *Client) Close() error { return c.session.Close() }

// DialContext connects to the machine's Engine API, whatever the arguments.
func (c *Client) DialContext(context.Context, string, string) (net.Conn, error) {
	return c.session.Open()
}

// Lock waits until no other client works on the machine, and keeps others out. owner identifies this run.
func (c *Client) Lock(ctx context.Context, owner string) error {
	return c.call(ctx, queryTimeout, lockPath+"?owner="+url.QueryEscape(owner), nil, new(any))
}

// Inspect returns the machine's facts. port is the TCP port that it would use as a manager.
func (c *Client) Inspect(ctx context.Context, port uint16) (Facts, error) {
	var facts Facts
	err := c.call(ctx, queryTimeout, factsPath+"?port="+strconv.Itoa(int(port)), nil, &facts)
	return facts, err
}

// Install brings the machine to the requested state. file has the format that its facts name.
func (c *Client) Install(ctx context.Context, r Request, file io.Reader) (warnings []doctor.Finding, err error) {
	header, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}

	err = c.call(ctx, InstallTimeout, installPath, io.MultiReader(bytes.NewReader(header), file), &warnings)
	return warnings, err
}

func (c *Client) call(ctx context.Context, timeout time.Duration, path string, body io.Reader, out any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://machine"+path, body)
	if err != nil {
		return err
	}

	transport := http.Transport{DialContext: c.DialContext, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDisconnected, err)
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, maxMessageSize))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDisconnected, err)
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(data)))
	}

	return json.Unmarshal(data, out)
}
