package control_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

func TestServicesWithoutAName(t *testing.T) {
	c, s := newControl(t, fakeRegistry{})
	names := map[string]bool{"": true}
	for range 200 { // enough for random names to collide
		id := mustCreate(t, c, spec("", 1))
		svc, _ := store.Get[*cluster.Service](s.Snapshot(), id)
		if names[svc.Spec.Name] {
			t.Fatalf("service %s is named %q", id, svc.Spec.Name)
		}

		names[svc.Spec.Name] = true
	}
}
