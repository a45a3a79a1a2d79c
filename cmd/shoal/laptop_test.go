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
