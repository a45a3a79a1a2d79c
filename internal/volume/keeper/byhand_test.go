package keeper

import (
	"slices"
	"testing"

	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
)

// beginAdoption is `volume adopt`.
func (s *testSwarm) beginAdoption(to *testNode) {
	s.update(func(v *cluster.Volume) {
		v.Moving = &cluster.VolumeMove{ID: cluster.NewID(), To: to.cfg.NodeID, Step: cluster.StepCopying}
		v.Moving.Source, v.Moving.Requested = cluster.SourceTarget, true
	})
}

func TestAMoveLeavesFilesThatAPersonHasPutInPlace(t *testing.T) {
	s := newSwarm(t)
	s.b.write("db", "restored")
	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("the move fails", func(r report) bool { return r.MoveErr != "" && r.IsObstructed && r.Done == "" })

	s.beginAdoption(s.b)
	s.lastStep(s.b)
	s.b.start()
	s.commit(s.b)
	s.b.wantContent("db", "restored")

	s.a.waitReport("the old data is aside", hasAside)
	if old, err := s.a.store.Describe("db@1"); err != nil || !old.HandedOver.IsZero() {
		t.Errorf("got the old data %+v and %v, want it kept for good", old, err)
	}
}

func TestAnUnrequestedAdoptionOnlyTellsWhetherThereAreFiles(t *testing.T) {
	for name, tt := range map[string]struct {
		given    func(*testNode)
		hasFiles bool
	}{
		"no volume": {func(*testNode) {}, false},
		"a volume without files": {func(n *testNode) {
			_, err := n.store.Create(n.swarm.t.Context(), volumetypes.CreateRequest{Name: "db"})
			must(n.swarm.t, err)
		}, false},
		"a filled volume": {func(n *testNode) { n.write("db", "restored") }, true},
		"a container's volume": {func(n *testNode) {
			n.write("db", "own")
			must(n.swarm.t, n.run("plain", "db"))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			tt.given(s.b)
			s.beginMove(s.b, cluster.SourceTarget)
			s.b.waitReport("the move fails", func(r report) bool {
				return r.MoveErr != "" && r.Done == "" && r.IsObstructed == tt.hasFiles
			})
		})
	}
}

func TestAFailedAdoptionDoesNotCountInTheNextMove(t *testing.T) {
	s := newSwarm(t)
	s.a.write("db", "current")
	s.b.write("db", "restored")
	s.beginAdoption(s.b)
	s.b.waitReport("the files would do", caughtUp)

	must(t, s.b.store.Remove(t.Context(), "db", false))
	s.move(s.b, cluster.SourceHome)
	s.b.wantContent("db", "current")
}

func TestAPruneLeavesAnUnusedAnchor(t *testing.T) {
	s := newEmptySwarm(t)
	s.change(func() { s.unused = true })
	s.addVolume("db")
	s.addVolume(cluster.AnchorName("shop", "/srv"))

	report, err := s.a.store.Prune(t.Context(), map[string][]string{"all": {"true"}})
	if err != nil || !slices.Equal(report.VolumesDeleted, []string{"db"}) {
		t.Errorf("got %+v and %v, want only db deleted", report, err)
	}
}
