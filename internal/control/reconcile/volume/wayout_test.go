package volume_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestAFormerHomeOfALostVolumeMayMissItsDiskForABoot(t *testing.T) {
	withOldData := cluster.VolumeReport{Aside: []cluster.AsideData{{Name: "data@1", Epoch: 1}}}
	f := newDatabase(t)
	f.request(cluster.SourceHome, "b")
	f.finish(copying, last)
	f.report(f.volume(), "a", withOldData)
	f.setState("b", swarm.NodeStateDown)

	f.report(f.volume(), "a", cluster.VolumeReport{})
	f.run()
	f.wantProblem(f.volume(), "give it up")
	if got := f.volume().FallbackNodes(); len(got) != 1 {
		t.Fatalf("got the fallbacks %q, want a, which is otherwise never asked again", got)
	}

	f.report(f.volume(), "a", withOldData)
	f.run()
	f.wantProblem(f.volume(), "continue from a volume replica")

	f.report(f.volume(), "a", cluster.VolumeReport{})
	f.setState("b", swarm.NodeStateReady)
	if got := f.volume().Former; len(got) > 0 {
		t.Errorf("got the former homes %+v of a volume that is back, want none", got)
	}
}

func TestTheAdviceForAHomeThatJoinsAgainLeadsToItsData(t *testing.T) {
	f := newDatabase(t)
	lost := f.volume()
	f.removeNode("a")
	f.rejoin("a")
	f.wantWaiting("db", 1, "shoal volume adopt a2 data, then shoal volume forget "+lost.ID)

	f.Put(&cluster.Volume{ID: "adopted", Name: "data", Home: "a2", Epoch: 1})
	adopted, _ := store.Get[*cluster.Volume](f.Store.Snapshot(), "adopted")
	f.report(adopted, "a2", cluster.VolumeReport{})
	f.run()
	f.wantProblem(lost, "To go on with what was adopted there: shoal volume forget "+lost.ID)

	current, _ := store.Get[*cluster.Volume](f.Store.Snapshot(), lost.ID)
	f.remove(current)
	f.wantOn("db", "a2")
}

func TestTheAdviceNamesTheBackupIfTheCopyIsDownToo(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	holder := f.volume().CopyOn[0]
	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
		v.Settings.Backup.Place, v.FormerBackup = "far", cluster.BackupState{Place: "far", ID: "0123abcd"}
	})

	f.report(f.volume(), holder, cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
	f.setState("a", swarm.NodeStateDown)
	f.setState(holder, swarm.NodeStateDown)
	f.wantProblem(f.volume(), "Or go on with a backup")
}
