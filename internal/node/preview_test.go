package node

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// preview makes a request in a dry run of the node. It returns the plan, or the refusal.
func (d *testDaemon) preview(path string, body any, headers ...string) string {
	d.t.Helper()
	var run shoalapi.Created
	if err := json.Unmarshal([]byte(d.mustRequest("POST", shoalapi.PathNodeDryRuns, nil)), &run); err != nil {
		d.t.Fatal(err)
	}
	defer d.mustRequest("DELETE", shoalapi.PathDryRun.For(run.ID), nil)

	status, out := d.request("POST", path, body, "", append(headers, shoalapi.HeaderDryRun, run.ID)...)
	if status != http.StatusOK {
		return out
	}
	return d.mustRequest("GET", shoalapi.PathDryRun.For(run.ID), nil)
}

func TestADryRunLeavesTheMembershipAsItIs(t *testing.T) {
	manager, bare := newTestDaemon(t), newTestDaemon(t)
	defer manager.stop()
	defer bare.stop()

	manager.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: manager.addr, AdvertiseAddr: manager.addr})
	var sw swarm.Swarm
	if err := json.Unmarshal([]byte(manager.mustRequest("GET", "/swarm", nil)), &sw); err != nil {
		t.Fatal(err)
	}

	found := swarm.InitRequest{ListenAddr: bare.addr, AdvertiseAddr: bare.addr}
	join := swarm.JoinRequest{ListenAddr: bare.addr, RemoteAddrs: []string{manager.addr}, JoinToken: sw.JoinTokens.Worker}
	backup := manager.mustRequest("POST", shoalapi.PathSwarmBackup, nil)
	restore := shoalapi.PathSwarmRestore + "?listen=" + bare.addr
	for _, c := range []struct{ got, want string }{
		{bare.preview("/swarm/init", found), "would be its only manager"},
		{bare.preview("/swarm/join", join), "would join the swarm of " + manager.addr},
		{bare.preview("/swarm/join", swarm.JoinRequest{RemoteAddrs: join.RemoteAddrs}), "valid join token"},
		{bare.preview("/swarm/leave", nil), "not part of a swarm"},
		{bare.preview(restore, backup, "Content-Type", shoalapi.MediaTypeBackup), "0 services and 1 node"},
		{bare.preview("/services/create", swarm.ServiceSpec{}), "no copy of the cluster state"},
		{manager.preview("/swarm/init", found), "already part of a swarm"},
		{manager.preview("/swarm/init", swarm.InitRequest{ForceNewCluster: true}), "would become the only manager"},
		{manager.preview("/swarm/leave", nil), "Use `--force`"},
		{manager.preview("/swarm/leave?force=1", nil), "all state of the swarm would be erased"},
		{manager.preview(shoalapi.PathSwarmAddress+"?advertise=192.0.2.1", nil), "does not have the address"},

		{bare.mustRequest("GET", "/info", nil), `"LocalNodeState":"inactive"`},
		{manager.mustRequest("GET", "/info", nil), `"Nodes":1,`},
		{manager.mustRequest("GET", "/nodes", nil), `"Addr":"` + manager.addr},
	} {
		if !strings.Contains(c.got, c.want) {
			t.Errorf("got %s, want %q", c.got, c.want)
		}
	}
}
