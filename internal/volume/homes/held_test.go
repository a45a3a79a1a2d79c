package homes_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// A failed step can hold for days an update that drops a volume.
func TestAHeldServiceNeedsTheVolumesOfBothTemplates(t *testing.T) {
	w := newWorld(t)
	w.update("db", mountVolumes("data", "old"))
	previous := plantest.Get[*cluster.Service](w.Swarm, "db").Spec
	w.update("db", mountVolumes("data", "new"))
	w.update("db", func(s *cluster.Service) { s.HookWait, s.PreviousSpec = &cluster.HookWait{Failed: true}, &previous })

	names := []string{"data", "old", "new"}
	for _, name := range names {
		w.record("a", name, usedBy("db", 1))
	}

	for _, name := range names {
		v := w.volume("a:" + name)
		if !homes.IsInUse(w.snapshot(), v) || len(homes.Needs(w.snapshot(), v)) != 1 {
			t.Errorf("volume %s counts as unused", name)
		}
		if got := w.groupOf(v.ID).Volumes; len(got) != len(names) {
			t.Errorf("volume %s moves in a group of %d, want %d", name, len(got), len(names))
		}
	}
}
