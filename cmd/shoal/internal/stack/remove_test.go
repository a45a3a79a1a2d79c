package stack

import (
	"context"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// leftoverClient serves the tasks and nodes that remain after a stack is removed.
type leftoverClient struct {
	client.APIClient
	tasks []swarm.Task
	nodes []swarm.Node
}

func (c leftoverClient) TaskList(context.Context, client.TaskListOptions) (client.TaskListResult, error) {
	return client.TaskListResult{Items: c.tasks}, nil
}

func (c leftoverClient) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: c.nodes}, nil
}

func (leftoverClient) NetworkList(context.Context, client.NetworkListOptions) (client.NetworkListResult, error) {
	return client.NetworkListResult{}, nil
}

// A down node never reports that its tasks have stopped, so a removal must not wait for it.
func TestFindLeftover(t *testing.T) {
	node := func(name string, s swarm.NodeState) (n swarm.Node) {
		n.ID, n.Description.Hostname, n.Status.State = name, name, s
		return n
	}
	task := func(id, service, node string, s swarm.TaskState) (t swarm.Task) {
		t.ID, t.ServiceID, t.NodeID, t.Status.State = id, service, node, s
		return t
	}
	nodes := []swarm.Node{node("up", swarm.NodeStateReady), node("off", swarm.NodeStateDown)}
	for name, c := range map[string]struct {
		tasks []swarm.Task
		left  string
		down  string
	}{
		"nothing": {nil, "", ""},
		"ended":   {[]swarm.Task{task("t", "s", "up", swarm.TaskStateShutdown)}, "", ""},
		"running": {[]swarm.Task{task("a", "s", "off", swarm.TaskStateRunning),
			task("t", "s", "up", swarm.TaskStateRunning)},
			"task t is running", ""},
		"on a node that is down": {[]swarm.Task{task("a", "s", "off", swarm.TaskStateRunning),
			task("b", "s", "off", swarm.TaskStateRunning)}, "", "off"},
		"of another stack": {[]swarm.Task{task("t", "other", "up", swarm.TaskStateRunning)}, "", ""},
	} {
		left, down, err := findLeftover(t.Context(), leftoverClient{tasks: c.tasks, nodes: nodes},
			[]string{"stack"}, []string{"s"})
		if err != nil || left != c.left || strings.Join(down, " ") != c.down {
			t.Errorf("%s: left %q, down %q, %v", name, left, down, err)
		}
	}
}
