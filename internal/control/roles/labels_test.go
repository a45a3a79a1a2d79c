package roles

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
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

func TestSharedNamespacesAreOutsideTheFence(t *testing.T) {
	for _, label := range cluster.DonorLabels {
		s := plantest.New(t)
		for name, donor := range map[string]string{"shop_app": "vpn", "shop_vpn": "", "shop_other": ""} {
			s.Service(name, 1, func(svc *cluster.Service) {
				svc.Spec.Labels = map[string]string{cluster.LabelStack: "shop"}
				svc.Spec.TaskTemplate.ContainerSpec.Labels = map[string]string{label: donor}
			})
		}

		snap := s.Store.Snapshot()
		for _, svc := range snap.StackServices("shop") {
			err := fence{snap, "shop"}.checkConfined(&svc.Spec)
			if want := svc.Spec.Name == "shop_other"; (err == nil) != want {
				t.Errorf("%s: got %v for %s, want it confined: %t", label, err, svc.Spec.Name, want)
			}
		}
	}
}
