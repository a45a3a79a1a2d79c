package volume

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestAVolumeThatHasMovedOnCountsAsRecovered(t *testing.T) {
	lost := cluster.VolumeStatus{ID: "v", Home: "node2", Epoch: 2, Lost: true}
	other := cluster.VolumeStatus{ID: "other", Home: "node3", Epoch: 9}
	for want, now := range map[string]cluster.VolumeStatus{"": lost, "node1": {ID: "v", Home: "node1", Epoch: 4}} {
		if got := findRecoveredHome([]cluster.VolumeStatus{other, now}, &lost); got != want {
			t.Errorf("got home %q, want %q", got, want)
		}
	}
}
