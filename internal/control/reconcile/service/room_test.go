package service_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestStartFirstWithoutRoom(t *testing.T) {
	port := func(n uint32) func(*cluster.Service) {
		return func(v *cluster.Service) {
			p := swarm.PortConfig{TargetPort: 80, PublishedPort: n, PublishMode: swarm.PortConfigPublishModeHost}
			v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{p}}
		}
	}
	onePerNode := func(v *cluster.Service) { v.Spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1} }
	quota := func(v *cluster.Service) { v.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} }
	force := func(v *cluster.Service) { v.Spec.TaskTemplate.ForceUpdate++ }

	for _, tt := range []struct {
		name                  string
		replicas, parallelism uint64
		create, update        func(*cluster.Service)
		fewestServing         uint64
		want                  swarm.UpdateState
	}{
		{"a host port", 3, 1, port(8080), force, 2, "completed"},
		{"a host port and a spare node", 2, 1, port(8080), force, 2, "completed"},
		{"another host port", 3, 1, port(8080), port(9090), 3, "completed"},
		{"one per node", 3, 1, onePerNode, force, 2, "completed"},
		{"one per node, two at a time", 3, 2, onePerNode, force, 1, "completed"},
		{"memory", 3, 1, reserving(5), force, 2, "completed"},
		{"memory and a spare node, two at a time", 2, 2, reserving(5), force, 2, "completed"},
		{"global", 3, 1, func(v *cluster.Service) { global(v); reserving(5)(v) }, force, 2, "completed"},
		{"a full quota", 3, 1, quota, force, 2, "completed"},
		{"a quota with room", 2, 1, quota, force, 2, "completed"},
		{"stopping would not help", 3, 1, reserving(5), reserving(9), 3, "updating"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRollout(t, tt.replicas, swarm.UpdateConfig{
				Parallelism: tt.parallelism,
				Order:       swarm.UpdateOrderStartFirst,
			}, tt.create)
			r.Put(&cluster.Policy{Spec: cluster.PolicySpec{
				Stacks: "shop", Default: cluster.Amounts{Pids: 1}, Total: cluster.Amounts{Pids: 3},
			}})
			plantest.Change(r.Swarm, "web", tt.update)

			fewest, noted := tt.replicas, false
			for range 30 {
				r.Settle(service.Planner{}, placement.Planner{})
				_, message := r.status()
				noted = noted || strings.Contains(message, "stop-first")

				var serving uint64
				for _, task := range r.Tasks("web") {
					switch {
					case !task.WantsToRun():
						r.setState(task, swarm.TaskStateShutdown)
					case task.Status.State == swarm.TaskStateAssigned, task.Status.State == swarm.TaskStateReady:
						r.setState(task, task.DesiredState)
					case task.Status.State == swarm.TaskStateRunning:
						serving++
					}
				}

				fewest = min(fewest, serving)
				r.Now = r.Now.Add(time.Second)
			}

			state, _ := r.status()
			if state != tt.want || fewest != tt.fewestServing || noted != (fewest < tt.replicas) {
				t.Errorf("%s, at worst %d tasks served, fallback noted: %v", state, fewest, noted)
			}
		})
	}
}
