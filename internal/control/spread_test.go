package control_test

import (
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestNewServicesSpreadOverZones(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, spec("new", 1))
	if svc, _ := s.Snapshot().ServiceByName("new"); !svc.SpreadZones {
		t.Error("SpreadZones is false")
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
