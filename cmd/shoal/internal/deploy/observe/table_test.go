package observe

import (
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/monitor/status"
)

func TestRowSaysWhyATaskDoesNotRun(t *testing.T) {
	const notFound = "failed to create task for container: failed to create shim task: OCI runtime create failed: " +
		"runc create failed: unable to start container process: no such program"
	s := &swarm.Service{ServiceStatus: &swarm.ServiceStatus{DesiredTasks: 1}}
	check := &container.HealthConfig{Test: []string{"CMD", "true"}}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Healthcheck: check}

	ready := swarm.Task{Status: swarm.TaskStatus{State: swarm.TaskStateReady}}
	for want, tasks := range map[string][]swarm.Task{
		"stopping an old task":             {ready},
		"has yet to pass its health check": {{Status: swarm.TaskStatus{State: swarm.TaskStateStarting}}},
		"no such program": {
			ready, {Status: swarm.TaskStatus{State: swarm.TaskStateFailed, Err: notFound}},
		},
		status.DescribeExit(s, swarm.Task{}): {ready, {Status: swarm.TaskStatus{State: swarm.TaskStateComplete}}},
	} {
		if got := describeProgress(s, tasks, false); got != "0/1"+columnGap+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
