package agent

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestWhoIsADonor(t *testing.T) {
	for _, c := range []struct {
		stack, condition string
		state            swarm.TaskState
		want             bool
	}{
		{"shop", "service_started", swarm.TaskStateStarting, true},
		{"shop", "service_healthy", swarm.TaskStateStarting, false},
		{"shop", "service_healthy", swarm.TaskStateRunning, true},
		{"shop", "service_started", swarm.TaskStateFailed, false},
		{"shop_eu", "service_started", swarm.TaskStateRunning, false},
	} {
		own, other := &cluster.Task{}, &cluster.Task{ServiceName: "shop_eu_vpn"}
		own.Labels = map[string]string{cluster.LabelStack: "shop", "shoal.depends-on": "eu_vpn:" + c.condition}
		other.Labels, other.DesiredState = map[string]string{cluster.LabelStack: c.stack}, swarm.TaskStateRunning

		a := &Agent{runners: map[string]*runner{"": {task: other, status: swarm.TaskStatus{State: c.state}}}}
		if got := (&runner{agent: a, task: own}).findDonor("eu_vpn") != nil; got != c.want {
			t.Errorf("got a donor: %t, want %+v", got, c)
		}
	}
}
