package volume

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestRankingOnlyHoldersChoosesAsRankingAllNodes(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		rarely := func() bool { return rapid.IntRange(0, 7).Draw(r, "chance") == 7 }
		w := plantest.New(t)
		w.Node("home")

		load := map[string]int{}
		for _, id := range []string{"e", "d", "c", "b", "a"} {
			load[id] = rapid.IntRange(0, 2).Draw(r, "load")
			w.Node(id, func(n *cluster.Node) {
				n.Level, n.DiskFull = cluster.Level, 95*count(rarely())
				if rarely() {
					n.Status.State = swarm.NodeStateDown
				}
			})
			if rarely() { // the node does not suit the group
				w.Put(&cluster.Volume{ID: "on-" + id, Name: "v0", Home: id})
			}
		}

		var volumes []*cluster.Volume
		for i := range rapid.IntRange(1, 2).Draw(r, "volumes") {
			v := &cluster.Volume{ID: fmt.Sprint("v", i), Name: fmt.Sprint("v", i), Home: "home"}
			v.Settings.Copies = rapid.IntRange(0, 3).Draw(r, "copies")
			v.Reports = map[string]cluster.VolumeReport{}
			for _, id := range []string{"a", "b", "c", "d", "e", "gone"} {
				v.Reports[id] = cluster.VolumeReport{CopyEpoch: uint64(count(!rarely())), DiskFault: rarely()}
				if rapid.Bool().Draw(r, "holds") {
					v.CopyOn = append(v.CopyOn, id)
				}
			}

			w.Put(v)
			volumes = append(volumes, v)
		}

		b := &planBuilder{snap: w.Store.Snapshot()}
		g := homes.Load(b.snap).GroupOf(volumes[0])
		g.Volumes = volumes
		all, _ := b.rankAmong(store.List[*cluster.Node](b.snap), g, load)
		for _, v := range volumes {
			got, want := b.chooseCopyNodes(v, b.rankForCopies(g, load)), b.chooseCopyNodes(v, all)
			if !slices.Equal(got, want) {
				r.Fatalf("%s gets copies on %v, want %v", v.Name, got, want)
			}
		}
	})
}
