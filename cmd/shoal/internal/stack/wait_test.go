package stack

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// serviceListClient serves a fixed list of services.
type serviceListClient struct {
	client.APIClient
	all []swarm.Service
}

func (c serviceListClient) ServiceList(context.Context, client.ServiceListOptions) (client.ServiceListResult, error) {
	return client.ServiceListResult{Items: c.all}, nil
}

func TestPendingServices(t *testing.T) {
	service := func(name string, update swarm.UpdateState, running, desired uint64) swarm.Service {
		s := swarm.Service{ServiceStatus: &swarm.ServiceStatus{RunningTasks: running, DesiredTasks: desired}}
		s.Spec.Name = name
		if update != "" {
			s.UpdateStatus = &swarm.UpdateStatus{State: update, Message: "a reason"}
		}

		return s
	}
	tests := []struct {
		name string
		all  []swarm.Service
		late string
		err  string
	}{
		{"all run", []swarm.Service{service("a", "", 2, 2), service("b", swarm.UpdateStateCompleted, 1, 1)}, "", ""},
		{"some do not yet",
			[]swarm.Service{service("a", "", 1, 2), service("b", swarm.UpdateStateUpdating, 1, 1)}, "a b", ""},
		{"one never will", []swarm.Service{
			service("a", swarm.UpdateStatePaused, 0, 1), service("b", swarm.UpdateStateUpdating, 3, 3),
			service("c", swarm.UpdateStateUpdating, 2, 3),
		}, "a c", "service a: paused: a reason"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			pending, err := pendingServices(t.Context(), serviceListClient{all: tt.all}, "stack")
			if got := strings.Join(slices.Sorted(maps.Keys(pending)), " "); got != tt.late {
				t.Errorf("late are %q, want %q", got, tt.late)
			}

			if (err != nil) != (tt.err != "") || err != nil && err.Error() != tt.err {
				t.Errorf("error %v, want %q", err, tt.err)
			}
		})
	}
}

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

// The tasks of a global service all have slot 0.
func TestCompletedGlobalServiceHasConverged(t *testing.T) {
	s := swarm.Service{ServiceStatus: &swarm.ServiceStatus{DesiredTasks: 2}}
	s.Spec.Mode.Global = &swarm.GlobalService{}
	s.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}

	var api leftoverClient
	for _, node := range []string{"a", "a", "b"} {
		api.tasks = append(api.tasks, swarm.Task{
			NodeID:       node,
			DesiredState: swarm.TaskStateRunning,
			Status:       swarm.TaskStatus{State: swarm.TaskStateComplete},
		})
		if done, err := hasConverged(t.Context(), api, &s); err != nil || done != (node == "b") {
			t.Errorf("with %d tasks: converged %t, %v", len(api.tasks), done, err)
		}
	}
}
