package main

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"

	"github.com/moby/moby/client"
)

func TestExplainMissingDaemon(t *testing.T) {
	for _, tc := range []struct {
		goos, host string
		want       bool
	}{
		{"darwin", defaultHost, true},
		{"windows", defaultHost, true},
		{"linux", defaultHost, false},
		{"darwin", "unix:///tmp/forwarded.sock", false},
	} {
		dial := func(context.Context, string, string) (net.Conn, error) { return nil, os.ErrNotExist }
		api, err := client.New(client.WithHost(tc.host), client.WithDialContext(dial))
		if err != nil {
			t.Fatal(err)
		}

		_, err = api.Ping(t.Context(), client.PingOptions{})
		if got := explainMissingDaemon(err, tc.goos); got == nil || errors.Is(got, errNoSwarm) != tc.want {
			t.Errorf("%s on %s: %v", tc.host, tc.goos, got)
		}
	}
}

// windowsPipes imitates pipes to a program whose output cannot be closed until its input is.
type windowsPipes struct {
	halfCloser
	inputClosed, closed bool
}

func (p *windowsPipes) CloseWrite() error {
	p.inputClosed = true
	return nil
}

func (p *windowsPipes) Close() error {
	p.closed = p.inputClosed
	return nil
}

func TestSSHConnClosesInputFirst(t *testing.T) {
	var pipes windowsPipes
	if err := (sshConn{&pipes}).Close(); err != nil || !pipes.closed {
		t.Errorf("Close would hang on Windows: %+v, %v", pipes, err)
	}
}
