package roles

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestOperatorsMayOnlyOptOutOfTheBalancer(t *testing.T) {
	closed, open := map[string]string{"shoal.balancer": "false"}, map[string]string{"shoal.balancer": "true"}
	if err := checkLabels(nil, closed); err != nil {
		t.Error(err)
	}
	if checkLabels(closed, nil) == nil || checkLabels(closed, open) == nil {
		t.Error("an operator can make closed ports public")
	}
}

func TestGPUsAreOutsideTheFence(t *testing.T) {
	var spec swarm.ServiceSpec
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Labels: map[string]string{"shoal.gpus": "all"}}
	if checkHostAccess(&spec) == nil {
		t.Error("a service with GPUs counts as confined")
	}
}
