package node

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A build's client keeps its request open, to send the files that the builder asks for. It tries another builder only
// when it gets a refusal, so that must not wait for the request's end.
func TestABuildIsRefusedAtOnceIfItsNodeIsLost(t *testing.T) {
	ds, _ := newSwarmOfThree(t)
	manager, worker := ds[0], ds[2]

	wantRefusal := func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()

		body, sender := io.Pipe()
		context.AfterFunc(ctx, func() { sender.Close() })
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, manager.api.URL+shoalapi.PathBuild+"?stack=shop", body)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set(shoalapi.HeaderNode, worker.id)

		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		text, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusServiceUnavailable || err != nil {
			t.Errorf("got %s %q, %v; want a whole response with 503", resp.Status, text, err)
		}
	}

	// The first request goes over the link, and fails with it. The second finds no link.
	worker.isMute.Store(true)
	t.Run("during the request", wantRefusal)
	t.Run("before the request", wantRefusal)
}
