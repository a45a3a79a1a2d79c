package machines

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// fakeNodes lists nodes, and inspects and updates the first. It refuses as many updates as it has conflicts.
type fakeNodes struct {
	client.APIClient
	nodes     []swarm.Node
	conflicts int
}

func (f *fakeNodes) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: f.nodes}, nil
}

func (f *fakeNodes) NodeInspect(context.Context, string, client.NodeInspectOptions) (client.NodeInspectResult, error) {
	return client.NodeInspectResult{Node: f.nodes[0]}, nil
}

func (f *fakeNodes) NodeUpdate(_ context.Context, _ string, o client.NodeUpdateOptions) (client.NodeUpdateResult, error) {
	if f.conflicts > 0 {
		f.conflicts--
		return client.NodeUpdateResult{}, errors.New("update out of sequence")
	}

	f.nodes[0].Spec = o.Spec
	return client.NodeUpdateResult{}, nil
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
			n := swarm.Node{ID: id, Spec: swarm.NodeSpec{Role: swarm.NodeRoleManager}, ManagerStatus: &swarm.ManagerStatus{}}
			if id == strings.ToUpper(id) {
				n.ManagerStatus.Reachability = swarm.ReachabilityReachable
			}

			api.nodes = append(api.nodes, n)
		}

		r := retirement{swarm: &swarmView{api: &api}, node: api.nodes[0]}
		wantResult(t, managers, "allowed", r.checkQuorum(t.Context()), want)
	}
}

func TestDrainOutlastsAConflict(t *testing.T) {
	api := &fakeNodes{nodes: make([]swarm.Node, 1), conflicts: 1}
	r := retirement{swarm: &swarmView{api: api}}
	err := r.drain(t.Context())
	wantResult(t, "availability", string(api.nodes[0].Spec.Availability), err, "drain")
}
