package observe

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// listingClient serves tasks and nodes.
type listingClient struct {
	client.APIClient
	tasks []swarm.Task
	nodes []swarm.Node
}

func (c listingClient) TaskList(context.Context, client.TaskListOptions) (client.TaskListResult, error) {
	return client.TaskListResult{Items: c.tasks}, nil
}

func (c listingClient) NodeInspect(
	context.Context, string, client.NodeInspectOptions,
) (client.NodeInspectResult, error) {
	return client.NodeInspectResult{Node: c.nodes[0]}, nil
}

func (listingClient) TaskLogs(context.Context, string, client.TaskLogsOptions) (client.TaskLogsResult, error) {
	return nil, errors.New("no logs")
}

func TestFailedWaitNamesTheNodeOfAGlobalTask(t *testing.T) {
	s := swarm.Service{ServiceStatus: &swarm.ServiceStatus{RunningTasks: 2, DesiredTasks: 2}}
	s.Spec.Mode.Global = &swarm.GlobalService{}
	api := listingClient{
		nodes: []swarm.Node{{Description: swarm.NodeDescription{Hostname: "node2"}}},
		tasks: []swarm.Task{
			{NodeID: "n", Status: swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 1"}},
			{NodeID: "n", DesiredState: swarm.TaskStateReady},
		},
	}

	view := serviceView{api: s, tasks: api.tasks}
	view.Name = "a"
	var got strings.Builder
	new(rollout).explainTasks(t.Context(), &got, api, view, time.Time{})
	if want := "service a: 2 of 3 tasks run\n  a on node2 is failed: exit 1\n"; got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}
