package daemon

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

type cliOfClient struct {
	command.Cli
	api client.APIClient
}

func (c cliOfClient) Client() client.APIClient { return c.api }

func TestKeptConnectionServesSeveralRequests(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(strconv.Quote(r.RemoteAddr)))
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	cli := cliOfClient{api: api}
	ctx, closeAll := KeepConnections(t.Context(), api)
	defer closeAll()

	var callers [2]string
	for i := range callers {
		if _, err := DoJSON(ctx, cli, http.MethodGet, "/", MaxShortResponse, &callers[i]); err != nil {
			t.Fatal(err)
		}
	}
	if callers[0] != callers[1] {
		t.Errorf("the requests came from %v, want one connection", callers)
	}
}

func TestStaleResponseIsRecorded(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(shoalapi.HeaderStale, "no leader")
		_, _ = w.Write([]byte("1"))
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	// This CLI has no error stream, so a printed warning would panic.
	ctx, warning := RecordStale(t.Context())
	_, err = DoJSON(ctx, cliOfClient{api: api}, http.MethodGet, "/", 10, new(int))
	if got := warning.Load(); err != nil || got == nil || *got != "no leader" {
		t.Errorf("got the error %v and the warning %v, want the daemon's warning", err, got)
	}
}
