package control_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestNewVolumeSettingsWithShownDefaultsOutdateNoTask(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "shop_db", withVolume("shop_data", "")), "")
	before, _ := w.store.Snapshot().ServiceByName("shop_db")
	task := homes.NextTask(before, 1)

	withCopies := withVolume("shop_data", label(cluster.LabelCopies, "1"))
	w.want(w.deploy(w.root, "shop_db", withCopies, onContainer(`"StopGracePeriod":10000000000`)), "")

	after, _ := w.store.Snapshot().ServiceByName("shop_db")
	if !task.MatchesService(after) {
		t.Error("the task would restart")
	}
	if got := cluster.SettingLabels(after.Spec.TaskTemplate.ContainerSpec.Mounts[0]); got[cluster.LabelCopies] != "1" {
		t.Errorf("the mount has the settings %v, want one copy", got)
	}
}
