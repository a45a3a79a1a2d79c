package cluster

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

func TestSpellingLevel(t *testing.T) {
	for _, c := range []struct {
		label, value string
		want         int
	}{
		{LabelSchedule, "0 2 * * SUN", Level1},
		{LabelSchedule, "0 2 * * 7", Level4},
		{LabelDeadline, "24h", Level1},
		{LabelDeadline, "1d", Level4},
		{LabelEvery, "5m", Level1},
		{LabelRecoverAfter, "never", Level4},
		{LabelBackup, "offsite @daily", Level1},
		{LabelBackup, "offsite CRON_TZ=UTC @daily", Level4},
	} {
		labels := map[string]string{c.label: c.value}
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: labels}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Mounts: []mount.Mount{{VolumeOptions: &mount.VolumeOptions{Labels: labels}}},
		}

		if got := SpellingLevel(spec); got != c.want {
			t.Errorf("%s=%s: got level %d, want %d", c.label, c.value, got, c.want)
		}
	}
}
