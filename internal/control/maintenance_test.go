package control_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestMaintenanceWindows(t *testing.T) {
	c, s := newVolumeControl(t)
	for _, step := range []struct {
		node             string
		window           time.Duration
		isRefused, isSet bool
	}{
		{"z", time.Hour, true, false},
		{"a", 25 * time.Hour, true, false},
		{"a", time.Hour, false, true},
		{"a", -time.Hour, true, true},
		{"a", 0, false, false},
	} {
		err := c.SetMaintenance(t.Context(), shoalapi.MaintenanceRequest{Node: step.node, Window: step.window})
		n, _ := store.Get[*cluster.Node](s.Snapshot(), "a")
		if (err != nil) != step.isRefused || n.MaintenanceUntil.IsZero() == step.isSet {
			t.Errorf("%+v: got %v, and a window until %s", step, err, n.MaintenanceUntil)
		}
	}
}
