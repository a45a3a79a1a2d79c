package control_test

import (
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestOnlyServicesCreatedAfterAnUpgradeSpreadOverZones(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, spec("old", 1))

	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		upgraded := cluster.ShallowCopy(tx.Swarm())
		upgraded.Level = cluster.Level3
		tx.Write(store.PutState(upgraded))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	mustCreate(t, c, spec("new", 1))
	for svc := range store.List[*cluster.Service](s.Snapshot()) {
		if svc.SpreadZones != (svc.Spec.Name == "new") {
			t.Errorf("%s: SpreadZones is %t", svc.Spec.Name, svc.SpreadZones)
		}
	}
}

func TestBalancerLabelIsChecked(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	web := spec("web", 1)
	web.Labels = map[string]string{cluster.LabelBalancer: "no"}
	if _, err := c.CreateService(t.Context(), web, control.UpdateOptions{}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v", err)
	}
}
