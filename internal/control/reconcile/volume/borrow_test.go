package volume_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// inOtherStack is like composed, for the stack tools. Its mounts without a stack's label are external.
func inOtherStack(s *cluster.Service) {
	composed(s)
	s.Spec.Labels[cluster.LabelStack] = "tools"
}

var declaredInOtherStack = volumeOptions(mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: "tools"}})

func TestWhoGetsTheVolumeOfAnotherStack(t *testing.T) {
	for name, tt := range map[string]struct {
		change option
		nodes  []string
	}{
		"an external mount":    {restart, []string{"a"}},
		"all replicas":         {replicas(2), []string{"a", "a"}},
		"a declared name":      {declaredInOtherStack, []string{"a"}},
		"not if ruled out":     {constraint("node.id==b"), []string{"b"}},
		"not an old behavior":  {inSwarmMode, []string{"c"}},
		"not without affinity": {func(s *cluster.Service) { s.Spec.Labels[cluster.LabelData] = "any" }, []string{"c"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDatabase(t, composed)
			f.deploy("dump", 1, inOtherStack, mounts("data"), tt.change)
			f.wantOn("dump", tt.nodes...)
			if f.volume().Moving != nil {
				t.Error("the other stack's volume moves")
			}
		})
	}
}

func TestARenamedProjectGetsItsNamedVolume(t *testing.T) {
	f := newDatabase(t, composed)
	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	f.deploy("busy", 1, constraint("node.id==a"))
	f.deploy("renamed", 1, inOtherStack, mounts("data"), declaredInOtherStack)
	f.wantOn("renamed", "a")
}

func TestATaskBringsItsOwnVolumeToThatOfAnotherStack(t *testing.T) {
	f := newDatabase(t, composed)
	f.deploy("dump", 1, inOtherStack, mounts("out"))
	f.wantOn("dump", "c")
	f.report(f.volumes()[1], "c", cluster.VolumeReport{Size: 1 << 30}) // the smaller volume would move otherwise

	f.update("dump", mounts("data", "out"))
	f.wantOn("dump", "c") // the update waits

	snap := f.Store.Snapshot()
	note := homes.DescribeBorrowing(snap, f.volume(), plantest.Get[*cluster.Service](f.Swarm, "dump"))
	if !strings.Contains(note, "'shoal volume move out a'") {
		t.Errorf("got the warning %q, want the command that moves out", note)
	}

	f.update("dump", replicas(0))
	f.update("dump", replicas(1))
	f.finish(copying, last)
	f.wantOn("dump", "a")
	f.wantOn("db", "a")
}

func TestAWriterThatHadItsOwnNamesakeStartsEmpty(t *testing.T) {
	f := newDatabase(t, composed)
	f.deploy("other", 1, inOtherStack, mounts("data"), inSwarmMode)
	f.update("other", inOtherStack)
	f.wantOn("other", "c")

	f.report(f.volumes()[1], "c", cluster.VolumeReport{Missing: true})
	f.update("other", restart)
	if f.places("other")[0] == "a" {
		t.Error("it has started in the files of the other stack")
	}
}

func TestCompanionsMeetAtDataThatTheyHaveYetToTake(t *testing.T) {
	together := func(s *cluster.Service) { s.Spec.Labels[cluster.LabelTogether] = "dump" }
	f := newDatabase(t, composed)
	f.deploy("dump", 0, inOtherStack, together, mounts("data"))
	f.deploy("sidecar", 1, inOtherStack, together)
	f.update("dump", replicas(1))
	f.wantOn("dump", "a")
}

func TestANameThatIsSplitGetsNoThirdVolume(t *testing.T) {
	f := newDatabase(t, composed)
	f.deploy("other", 1, inOtherStack, mounts("data"), constraint("node.id==b"))
	f.update("other", constraint("node.id!=x"))
	f.wantOn("other", "b")
	f.wantSaid("other", "does not share volume data with the stack that uses that name on a")

	inThirdStack := func(s *cluster.Service) { s.Spec.Labels[cluster.LabelStack] = "third" }
	f.deploy("third", 1, composed, inThirdStack, mounts("data"))
	f.wantWaiting("third", 1, "volume data has different data on a and b")

	f.update("third", constraint("node.id!=a"))
	f.wantOn("third", "b")
}
