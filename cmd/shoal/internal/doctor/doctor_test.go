package doctor

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
)

// apiCLI is a CLI with a given client.
type apiCLI struct {
	command.Cli
	api client.APIClient
}

func (c apiCLI) Client() client.APIClient { return c.api }

func TestRefusedTrialsLeaveTheOtherChecks(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			http.Error(w, `{"message": "forbidden"}`, http.StatusForbidden)
			return
		}

		io.WriteString(w, `{"Findings": [{"Check": "daemon", "Level": "ok"}]}`)
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	dockerCLI, err := command.NewDockerCli()
	if err != nil {
		t.Fatal(err)
	}

	const want = "may only read"
	report, err := askDaemon(t.Context(), apiCLI{dockerCLI, api}, options{})
	if err != nil || len(report.Findings) != 2 || !strings.Contains(report.Findings[1].Found, want) {
		t.Errorf("got %+v and %v, want a warning with %q", report, err, want)
	}
}
