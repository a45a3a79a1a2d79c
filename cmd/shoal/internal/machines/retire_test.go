package machines

import (
	"context"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// fakeNodes lists nodes.
type fakeNodes struct {
	client.APIClient
	nodes []swarm.Node
}

func (f *fakeNodes) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: f.nodes}, nil
}

func TestRetireKeepsAMajority(t *testing.T) {
	// The first manager retires. Those in lower case are down.
	for managers, want := range map[string]string{
		"A B":       "allowed",
		"a B C":     "allowed",
		"A B c":     "start or retire: c",
		"A B C d":   "allowed",
		"A B C d e": "start or retire: d, e",
	} {
		var api fakeNodes
		for id := range strings.FieldsSeq(managers) {
			n := swarm.Node{
				ID:            id,
				Spec:          swarm.NodeSpec{Role: swarm.NodeRoleManager},
				ManagerStatus: &swarm.ManagerStatus{},
			}
			if id == strings.ToUpper(id) {
				n.ManagerStatus.Reachability = swarm.ReachabilityReachable
			}

			api.nodes = append(api.nodes, n)
		}

		r := retirement{swarm: &swarmView{api: &api}, node: api.nodes[0]}
		wantResult(t, managers, "allowed", r.checkQuorum(t.Context()), want)
	}
}
