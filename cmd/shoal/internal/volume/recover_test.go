package volume

import (
	"context"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
)

// nodesByAvailability serves nodes whose ID is their availability.
type nodesByAvailability struct{ client.NodeAPIClient }

func (nodesByAvailability) NodeInspect(
	_ context.Context, id string, _ client.NodeInspectOptions,
) (found client.NodeInspectResult, _ error) {
	found.Node.Spec.Availability = swarm.NodeAvailability(id)
	return found, nil
}

func TestRecoveryOnAPausedNodeSaysThatTasksWait(t *testing.T) {
	for availability, want := range map[string]bool{"pause": true, "active": false} {
		var got strings.Builder
		warnOfPause(t.Context(), &got, nodesByAvailability{}, cluster.CopyStatus{Node: "node1", NodeID: availability})
		if strings.Contains(got.String(), "--availability active node1") != want {
			t.Errorf("%s: got %q, want a warning: %t", availability, got.String(), want)
		}
	}
}

func TestAVolumeThatHasMovedOnCountsAsRecovered(t *testing.T) {
	lost := cluster.VolumeStatus{ID: "v", Home: "node2", Epoch: 2, Lost: true}
	other := cluster.VolumeStatus{ID: "other", Home: "node3", Epoch: 9}
	for want, now := range map[string]cluster.VolumeStatus{"": lost, "node1": {ID: "v", Home: "node1", Epoch: 4}} {
		if got := findRecoveredHome([]cluster.VolumeStatus{other, now}, &lost); got != want {
			t.Errorf("got home %q, want %q", got, want)
		}
	}
}
