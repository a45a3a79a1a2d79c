package volume

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

type cliWithAPI struct {
	command.Cli
	api client.APIClient
}

func (c cliWithAPI) Client() client.APIClient { return c.api }

func TestAMoveNamesWhatItSetsAsideOnItsTarget(t *testing.T) {
	all := []cluster.VolumeStatus{
		{ID: "1", Name: "data", Home: "a", UsedBy: []string{"db.1"}},
		{ID: "2", Name: "wal", Home: "a", UsedBy: []string{"db.1"}},
		{ID: "3", Name: "files", Home: "a", UsedBy: []string{"web.1"}},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch isList := strings.HasSuffix(r.URL.Path, shoalapi.PathVolumes); {
		case isList && r.URL.Query().Get("volume") != "":
			_ = json.NewEncoder(w).Encode(all[:1])
		case isList:
			_ = json.NewEncoder(w).Encode(all)
		case r.Header.Get(shoalapi.HeaderNode) == "empty":
			http.NotFound(w, r)
		default:
			_, _ = w.Write([]byte("{}"))
		}
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()

	for node, want := range map[string]int{"a": 0, "empty": 0, "full": 2} {
		var out strings.Builder
		cli, err := command.NewDockerCli(command.WithCombinedStreams(&out))
		if err != nil {
			t.Fatal(err)
		}

		warnOfNamesakes(t.Context(), cliWithAPI{cli, api}, cluster.VolumeRequest{Volume: "data", Node: node})
		if got := strings.Count(out.String(), "has another volume"); got != want {
			t.Errorf("to %s: got %q, want %d warnings", node, out.String(), want)
		}
	}
}
