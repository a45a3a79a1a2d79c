package volume_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestOnlyAnUnplannedOutageFailsOver(t *testing.T) {
	f := newDatabase(t, protected("1", "2m"))
	goDown := func() {
		f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		f.report(f.volume(), "a", cluster.VolumeReport{Lease: f.volume().Lease})
		f.setState("a", swarm.NodeStateDown)
	}

	plantest.Change(f.Swarm, "a", func(n *cluster.Node) { n.MaintenanceUntil = f.Now.Add(time.Minute) })
	goDown()
	f.wait(time.Hour)
	if m := f.volume().Moving; m != nil {
		t.Fatalf("a slow reboot has caused a failover: %+v", m)
	}
	f.wantProblem(f.volume(), "down for a reboot or an upgrade")

	// Nobody ends the window, as if the client had died.
	f.setState("a", swarm.NodeStateReady)
	f.wantOn("db", "a")
	goDown()
	f.wait(2 * time.Minute)
	if f.volume().Moving == nil {
		t.Error("a failure after the maintenance has caused no failover")
	}
}
