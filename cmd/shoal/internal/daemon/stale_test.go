package daemon

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// requestTwiceWithoutLeader returns what two requests with stale responses print to stderr.
func requestTwiceWithoutLeader(ctx context.Context, t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(shoalapi.HeaderStale, "no leader")
		_, _ = w.Write([]byte("1"))
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	var stderr strings.Builder
	for range 2 {
		if _, err := DoJSON(ctx, cliOfClient{api: api, stderr: &stderr}, http.MethodGet, "/", 10, new(int)); err != nil {
			t.Fatal(err)
		}
	}
	return stderr.String()
}

func TestStaleResponseIsRecorded(t *testing.T) {
	ctx, warning := RecordStale(WithOneStaleWarning(t.Context()))
	if printed := requestTwiceWithoutLeader(ctx, t); printed != "" {
		t.Errorf("printed %q, want nothing", printed)
	}
	if got := warning.Load(); got == nil || *got != "no leader" {
		t.Errorf("recorded %v, want the daemon's warning", got)
	}
}

func TestStaleWarningIsPrintedOnce(t *testing.T) {
	const want = "WARNING: no leader\n"
	if printed := requestTwiceWithoutLeader(WithOneStaleWarning(t.Context()), t); printed != want {
		t.Errorf("printed %q, want %q", printed, want)
	}
}
