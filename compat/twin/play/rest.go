package play

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// leaderTimeout is how long a manager without a quorum gets to answer.
const leaderTimeout = 3 * time.Second

// checkRest returns an error if the engine is still at work, or has not yet noticed what has happened to the processes.
func (s *side) checkRest(ctx context.Context, o observation) error {
	if !s.state.HasQuorum() {
		return s.checkLeaderless(ctx)
	}

	if s.state.IsSwarm && s.state.Step().Verb() == "down" {
		return s.checkRemoved(ctx)
	}

	countRunning := s.countRunningTasks
	if s.isDocker && !s.state.IsSwarm {
		countRunning = s.countRunningContainers
	}

	running, err := countRunning(ctx)
	if err != nil {
		return err
	}

	for _, service := range s.state.Services() {
		if name := service.Name; s.isComparable(name) && running[name] != o.count(name) {
			return fmt.Errorf("%s: the engine counts %d replicas, and %d are ready", name, running[name], o.count(name))
		}
	}
	return nil
}

func (s *side) checkLeaderless(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	// Each engine has its own way to tell: an error, no answer, or a list without a leader.
	nodes, _ := s.apis[1].NodeList(ctx, client.NodeListOptions{})
	if slices.ContainsFunc(nodes.Items, func(n swarm.Node) bool { return n.ManagerStatus.Leader }) {
		return errors.New("the swarm still has a leader")
	}
	return nil
}

// checkRemoved returns an error while a node has a container or the network of the removed stack. Until then, Docker
// refuses to delete its volumes, and to deploy it again.
func (s *side) checkRemoved(ctx context.Context) error {
	ofStack := client.Filters{}.Add("label", "com.docker.stack.namespace="+s.state.Current.Folder)
	for _, host := range s.listLiveHosts() {
		api := s.apis[host.N]
		containers, err := api.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: ofStack})
		if err != nil {
			return err
		}
		networks, err := api.NetworkList(ctx, client.NetworkListOptions{Filters: ofStack})
		if err != nil {
			return err
		}

		if len(containers.Items)+len(networks.Items) > 0 {
			return fmt.Errorf("%s still has a container or a network of the stack", host.Name)
		}
	}
	return nil
}

// countRunningContainers returns the number of each service's running containers under Compose.
func (s *side) countRunningContainers(ctx context.Context) (map[string]int, error) {
	containers, err := s.apis[1].ContainerList(ctx, client.ContainerListOptions{})
	if err != nil {
		return nil, err
	}

	running := map[string]int{}
	for _, c := range containers.Items {
		service := c.Labels["com.docker.compose.service"]
		switch {
		case !s.isComparable(service) && c.State == container.StateRunning:
			// Its work must be done before the next step ends it.
			if ready, err := findProcesses(service); err != nil || len(ready) == 0 {
				return nil, fmt.Errorf("%s has neither failed nor become ready", service)
			}
		case !s.isComparable(service):
		case c.State == container.StateRestarting:
			return nil, fmt.Errorf("%s is restarting", service)
		default:
			running[service]++
		}
	}
	return running, nil
}

// countRunningTasks returns the number of each service's running tasks, or an error if a task is on its way.
func (s *side) countRunningTasks(ctx context.Context) (map[string]int, error) {
	nodes, err := s.apis[1].NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}
	down, err := s.listDownNodes(nodes.Items)
	if err != nil {
		return nil, err
	}
	tasks, err := s.apis[1].TaskList(ctx, client.TaskListOptions{})
	if err != nil {
		return nil, err
	}

	isDrained := func(n swarm.Node) bool { return n.Spec.Availability != swarm.NodeAvailabilityActive }
	lacksNode := len(down) > 0 || slices.ContainsFunc(nodes.Items, isDrained)

	running := map[string]int{}
	for _, task := range tasks.Items {
		service := findServiceName(task)
		switch {
		case !s.isComparable(service) || slices.Contains(down, task.NodeID) || isTaskAtRest(task, lacksNode):
		case task.Status.State == swarm.TaskStateRunning && task.DesiredState == swarm.TaskStateRunning:
			running[service]++
		default:
			return nil, fmt.Errorf("%s has a task %s that should be %s", service, task.Status.State, task.DesiredState)
		}
	}
	return running, nil
}

// listDownNodes returns the IDs of the nodes that are down, once those are the ones without power.
func (s *side) listDownNodes(nodes []swarm.Node) (down []string, _ error) {
	for _, node := range nodes {
		want := swarm.NodeStateReady
		isThisNode := func(n int) bool { return s.lab.Host(n).Name == node.Description.Hostname }
		if slices.ContainsFunc(s.state.Lost, isThisNode) {
			want = swarm.NodeStateDown
			down = append(down, node.ID)
		}
		if node.Status.State != want {
			return nil, fmt.Errorf("%s is %s, and not yet %s", node.Description.Hostname, node.Status.State, want)
		}
	}
	return down, nil
}

func findServiceName(task swarm.Task) string {
	for _, variable := range task.Spec.ContainerSpec.Env {
		if name, ok := strings.CutPrefix(variable, "SERVICE="); ok {
			return name
		}
	}
	return ""
}

// isTaskAtRest reports whether a task has no process, and gets none unless something else happens.
func isTaskAtRest(task swarm.Task, lacksNode bool) bool {
	switch task.Status.State {
	case swarm.TaskStatePending:
		return lacksNode && task.Status.Err != "" // the scheduler's error outlasts a node's return for a moment
	case swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateShutdown:
		return task.DesiredState != swarm.TaskStateRunning // until then, the leader has not decided about a restart
	}
	return false
}
