//go:build known_faults

// These tests assert what the product should do and does not yet. Move each to the other tests once it passes.

package volume_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// A database with copies is scaled to 2 by mistake, and back while its own task is not running. The service planner
// chooses the slot to drop without regard to data.
func TestScalingDownKeepsTheReplicaWithTheData(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	f.update("db", replicas(2))
	f.setState("a", swarm.NodeStateDown)
	f.update("db", replicas(1))
	f.setState("a", swarm.NodeStateReady)

	for _, v := range homes.List(f.Store.Snapshot(), f.Now) {
		t.Logf("%s on %s, used by %v, problems %v", v.Name, v.Home, v.UsedBy, v.Problems)
	}
	before := f.places("db")
	if before[0] != "a" {
		t.Errorf("db runs on %v with the volume that began empty; its data is on a", before)
	}

	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	f.deploy("db", 1, mounts("data"), protected("1", ""))
	if after := f.places("db"); after[0] != before[0] {
		t.Errorf("stack rm and deploy switched the data from %v to %v", before, after)
	}
}

// The home is up, but without its disk. A former home spares the data that it handed over only if LostAt is set.
func TestAVanishedVolumeHasLostAt(t *testing.T) {
	f := newDatabase(t)
	f.report(f.volume(), "a", cluster.VolumeReport{Missing: true, Vanished: true})
	f.run()
	if v := f.volume(); homes.IsLost(f.Store.Snapshot(), v) && v.LostAt.IsZero() {
		t.Error("the volume is lost, but LostAt is zero")
	}
}

// Three replicas keep copies on three nodes, so every copy lies on the home of another replica and cannot take over.
func TestALeaseThatCannotLeadToARecoveryIsReported(t *testing.T) {
	f := newFixture(t, "a", "b", "c")
	f.deploy("db", 3, mounts("data"), protected("1", "1m"))
	for _, v := range f.volumes() {
		f.report(v, v.Home, cluster.VolumeReport{Lease: v.Lease})
		f.report(v, v.CopyOn[0], cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
	}
	f.run()

	v := f.volume()
	problems := homes.Problems(f.Store.Snapshot(), v, f.Now)
	f.setState(v.Home, swarm.NodeStateDown)
	f.wait(5 * time.Minute)
	if f.volume().Moving == nil && len(problems) == 0 {
		t.Errorf("no recovery, and no warning beforehand: %q", f.places("db"))
	}
}
