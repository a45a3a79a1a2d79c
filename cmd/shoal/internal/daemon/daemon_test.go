package daemon

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"
)

type cliOfClient struct {
	command.Cli
	api    client.APIClient
	stderr io.Writer
}

func (c cliOfClient) Client() client.APIClient { return c.api }
func (c cliOfClient) Err() *streams.Out        { return streams.NewOut(c.stderr) }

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
