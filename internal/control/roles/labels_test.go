package roles

import (
	"os"
	"regexp"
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

func TestOperatorsMaySetTheLabelsOfTheGuestbook(t *testing.T) {
	file, err := os.ReadFile("../../../examples/guestbook/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}

	labels := regexp.MustCompile(`shoal\.[a-z.-]+`).FindAllString(string(file), -1)
	if len(labels) == 0 {
		t.Fatal("found no label in the guestbook's file")
	}
	for _, label := range labels {
		if isReserved(label) {
			t.Errorf("the guides have operators deploy the guestbook, but its label %s needs an admin", label)
		}
	}
}

func TestGPUsAreOutsideTheFence(t *testing.T) {
	var spec swarm.ServiceSpec
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Labels: map[string]string{"shoal.gpus": "all"}}
	if (fence{}).checkHostAccess(&spec) == nil {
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
			err := fence{snap: snap, stack: "shop"}.checkConfined(&svc.Spec)
			if want := svc.Spec.Name == "shop_other"; (err == nil) != want {
				t.Errorf("%s: got %v for %s, want it confined: %t", label, err, svc.Spec.Name, want)
			}
		}
	}
}
