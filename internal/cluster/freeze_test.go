package cluster

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

func TestLongFreezeNeedsNewManagersAndNoLease(t *testing.T) {
	if new(VolumeSettings).Apply(map[string]string{LabelFreeze: "121s"}) == nil {
		t.Error("a freeze above the highest limit is accepted")
	}

	for freeze, level := range map[string]int{"": Level1, "20s": Level1, "21s": Level6, "2m": Level6} {
		labels := map[string]string{LabelFreeze: freeze}
		if err := new(VolumeSettings).Apply(labels); err != nil {
			t.Errorf("freeze %q: %v", freeze, err)
		}

		mounts := []mount.Mount{{Type: mount.TypeVolume, Source: "db", VolumeOptions: &mount.VolumeOptions{Labels: labels}}}
		spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Mounts: mounts}}}
		if got := SpellingLevel(spec); got != level {
			t.Errorf("freeze %q needs level %d, want %d", freeze, got, level)
		}

		leased := VolumeSettings{Copies: 1, RecoverAfter: LeaseDuration}
		if err, wantErr := leased.Apply(labels), level == Level6; (err != nil) != wantErr {
			t.Errorf("freeze %q with a lease: got %v, want an error: %t", freeze, err, wantErr)
		}
	}
}
