package machines

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/release"
)

// version020 is what 0.2.0 calls itself.
const version020 = "0.1.0-dev.1310+c7b18bf9"

// cliOfLevel returns a CLI that prints to out, and whose manager reports a feature level. With 0 it is one of 0.2.0,
// which lacks the route.
func cliOfLevel(t *testing.T, level int, out *strings.Builder) managerCli {
	t.Helper()
	manager := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if level == 0 {
			http.Error(w, `{"message": "page not found"}`, http.StatusNotFound)
			return
		}

		fmt.Fprintf(w, `{"Level": %d}`, level)
	}))
	t.Cleanup(manager.Close)

	api, err := client.New(client.WithHost("tcp://" + manager.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	cli, err := command.NewDockerCli(command.WithCombinedStreams(out))
	if err != nil {
		t.Fatal(err)
	}

	return managerCli{cli, api}
}

func TestManagerGoesBackOnlyToAVersionOfTheSwarmsLevel(t *testing.T) {
	for _, tc := range []struct {
		role      swarm.NodeRole
		level     int
		version   string
		isRefused bool
	}{
		{swarm.NodeRoleManager, 4, version020, true},
		{swarm.NodeRoleManager, 4, "0.3.0", false},
		{swarm.NodeRoleManager, 5, "0.3.0", true},
		{swarm.NodeRoleManager, 5, "0.5.0-dev.2+07d73c82", false},
		{swarm.NodeRoleManager, 6, "0.5.0-dev.2+07d73c82", true},
		{swarm.NodeRoleManager, 6, "0.6.0-dev.0+1b1f82a9", false},
		{swarm.NodeRoleManager, 7, "0.6.0-dev.0+1b1f82a9", true},
		{swarm.NodeRoleManager, 8, "0.7.0-dev.4+dd0e3492", true},
		{swarm.NodeRoleManager, 8, "0.7.0", false},
		{swarm.NodeRoleManager, cluster.Level, release.Version(), false},
		{swarm.NodeRoleManager, 3, version020, false},
		{swarm.NodeRoleManager, 0, version020, false},
		{swarm.NodeRoleWorker, 4, version020, false},
	} {
		n := swarm.Node{Spec: swarm.NodeSpec{Role: tc.role}}
		u := &upgradeRun{cli: cliOfLevel(t, tc.level, new(strings.Builder)), source: &source{version: tc.version}}
		if err := u.checkWayBack(t.Context(), []swarm.Node{n}); (err != nil) != tc.isRefused {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}

func TestNewSwarmOfAnOlderVersionIsNotCalledEncrypted(t *testing.T) {
	var out strings.Builder
	cli := cliOfLevel(t, 0, &out)
	u := &upRun{
		cli:      cli,
		source:   &source{version: version020},
		machines: []*machine{{target: target{addr: "203.0.113.1"}}},
	}
	if labels := u.newSwarmSpec().Labels; len(labels) > 0 {
		t.Errorf("the swarm gets the labels %v, which that version would store and ignore", labels)
	}

	u.previewEncryption()
	if out.Len() > 0 {
		t.Errorf("a dry run prints %q", &out)
	}

	node := swarm.Node{Status: swarm.NodeStatus{Addr: "203.0.113.1"}}
	u.swarm, u.created = &swarmView{api: cli.api, nodes: []swarm.Node{node}}, true
	if err := u.settleEncryption(t.Context()); err != nil || !strings.Contains(out.String(), "plain text") {
		t.Errorf("got %q and %v, want a warning of plain text", &out, err)
	}
}
