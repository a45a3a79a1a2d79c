package placement_test

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestZonesAreTheDefaultPreference(t *testing.T) {
	byRack := []swarm.PlacementPreference{{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.rack"}}}
	for _, tt := range []struct {
		name  string
		zones []string
		isNew bool
		prefs []swarm.PlacementPreference
		want  int // of 8 tasks, on the last node
	}{
		{"two zones", []string{"a", "a", "a", "b"}, true, nil, 4},
		{"a service from before the upgrade", []string{"a", "a", "a", "b"}, false, nil, 2},
		{"its own preference", []string{"a", "a", "a", "b"}, true, byRack, 2},
		{"one node has a zone", []string{"", "", "", "b"}, true, nil, 2},
	} {
		s := plantest.New(t)
		s.Service("web", 8, func(svc *cluster.Service) { svc.SpreadZones = tt.isNew })
		for i, zone := range tt.zones {
			labels := map[string]string{"zone": zone}
			s.Node(fmt.Sprint("n", i), func(n *cluster.Node) { n.Description.Engine.Labels = labels })
		}
		for range 8 {
			putTask(s, "web", func(t *cluster.Task) { t.Spec.Placement.Preferences = tt.prefs })
		}

		s.Settle(placement.Planner{})

		perNode := map[string]int{}
		for _, task := range s.Tasks("web") {
			perNode[task.NodeID]++
		}
		if perNode["n3"] != tt.want {
			t.Errorf("%s: %v, want %d on n3", tt.name, perNode, tt.want)
		}
	}
}
