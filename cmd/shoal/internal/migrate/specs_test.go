package migrate

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func TestFinishedWorkIsNotRepeated(t *testing.T) {
	replicated := swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}
	global, job := swarm.ServiceMode{Global: &swarm.GlobalService{}}, swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
	type states = [][2]swarm.TaskState // desired and actual, oldest first
	for name, tt := range map[string]struct {
		mode  swarm.ServiceMode
		tasks states
		want  string // copied, left out, ended
	}{
		"new":          {replicated, nil, "1 [] []"},
		"running":      {replicated, states{{"running", "running"}}, "1 [] []"},
		"restarting":   {replicated, states{{"shutdown", "failed"}, {"ready", "ready"}}, "1 [] []"},
		"ended":        {replicated, states{{"shutdown", "complete"}}, "1 [] [s]"},
		"given up":     {replicated, states{{"shutdown", "failed"}}, "1 [] [s]"},
		"global ended": {global, states{{"shutdown", "complete"}}, "0 [s] []"},
		"drained":      {global, states{{"shutdown", "failed"}, {"shutdown", "shutdown"}}, "1 [] []"},
		"finished job": {job, states{{"complete", "complete"}}, "0 [s] []"},
		"running job":  {job, states{{"complete", "running"}}, "0 [s (still running)] []"},
	} {
		var s swarm.Service
		s.Spec.Name, s.Spec.Mode, s.Spec.TaskTemplate.ContainerSpec = "s", tt.mode, &swarm.ContainerSpec{}
		tasks := make([]swarm.Task, len(tt.tasks))
		for i, state := range tt.tasks {
			tasks[i].CreatedAt = time.Unix(int64(i), 0)
			tasks[i].DesiredState, tasks[i].Status.State = state[0], state[1]
		}

		var src sourceSwarm
		src.addService(s, tasks)
		if got := fmt.Sprint(len(src.services), src.leftOut, src.ended); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestChosenPortsAreKept(t *testing.T) {
	spec := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{Ports: []swarm.PortConfig{
		{TargetPort: 80}, {TargetPort: 80, PublishedPort: 8080}, {TargetPort: 80},
		{TargetPort: 80, PublishMode: "host"},
	}}}
	published := []swarm.PortConfig{
		{TargetPort: 80, PublishedPort: 8080}, {TargetPort: 80, PublishedPort: 30000},
		{TargetPort: 80, PublishedPort: 30001}, {TargetPort: 80, PublishMode: "host"},
	}

	var got []uint32
	for _, p := range withChosenPorts(spec, published).EndpointSpec.Ports {
		got = append(got, p.PublishedPort)
	}
	if want := "[30000 8080 30001 0]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
