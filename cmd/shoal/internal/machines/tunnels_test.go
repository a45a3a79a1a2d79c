package machines

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestUpgradeFailsOnlyForATunnelThatWorked(t *testing.T) {
	const unknown shoalapi.TunnelStatus = "" // the manager fails
	for _, tc := range []struct {
		before, after shoalapi.TunnelStatus
		fails         bool
		want          string
	}{
		{unknown, shoalapi.TunnelOK, false, "pass both ways through 1 tunnel."},
		{unknown, unknown, false, "not tested: Error response from daemon: no leader"},
		{unknown, shoalapi.TunnelBroken, false, "WARNING"},
		{shoalapi.TunnelBroken, shoalapi.TunnelBroken, false, "WARNING"},
		{shoalapi.TunnelOK, shoalapi.TunnelUntested, false, "WARNING"},
		{shoalapi.TunnelOK, shoalapi.TunnelBroken, true, "Nothing was rolled back"},
	} {
		statuses := make(chan shoalapi.TunnelStatus, 2)
		statuses <- tc.before
		statuses <- tc.after
		manager := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			status := <-statuses
			if status == unknown {
				http.Error(w, `{"message": "no leader"}`, http.StatusServiceUnavailable)
				return
			}

			_ = json.NewEncoder(w).Encode([]shoalapi.Tunnel{{From: "a", To: "b", Status: status}})
		}))
		defer manager.Close()

		api, err := client.New(client.WithHost("tcp://" + manager.Listener.Addr().String()))
		if err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		cli, err := command.NewDockerCli(command.WithCombinedStreams(&out))
		if err != nil {
			t.Fatal(err)
		}

		nodes := make([]swarm.Node, 2)
		u := &upgradeRun{cli: managerCli{cli, api}, swarm: &swarmView{nodes: nodes}}
		err = u.watchTunnels(t.Context(), nodes)()
		if err != nil {
			_, _ = io.WriteString(&out, err.Error())
		}

		if (err != nil) != tc.fails || !strings.Contains(out.String(), tc.want) {
			t.Errorf("%q, then %q: got %q, %v; want %q", tc.before, tc.after, &out, err, tc.want)
		}
	}
}
