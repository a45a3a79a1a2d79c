package volume_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// removeNode does what `node rm --force` does.
func (f fixture) removeNode(id string) {
	f.Put(&cluster.Claim{ID: cluster.ClaimRemoved(id), Owner: id, OwnerName: id})
	f.remove(plantest.Get[*cluster.Node](f.Swarm, id))
}

// rejoin adds the node ID2 with the hostname ID.
func (f fixture) rejoin(id string) {
	f.Node(id+"2", func(n *cluster.Node) { n.Level, n.Description.Hostname = cluster.Level, id })
	f.run()
}

func (f fixture) wantProblem(v *cluster.Volume, want string) {
	f.Helper()
	problems := homes.Problems(f.Store.Snapshot(), v, f.Now)
	if got := fmt.Sprint(problems); !strings.Contains(got, want) || want == "" && len(problems) > 0 {
		f.Fatalf("the problems are %s, want %q", got, want)
	}
}

// A former home spares the data that it has handed over only while LostAt is set.
func TestEveryLossHasLostAt(t *testing.T) {
	f := newDatabase(t)
	f.report(f.volume(), "a", cluster.VolumeReport{Missing: true, Vanished: true})
	f.run()
	if f.volume().LostAt.IsZero() {
		t.Error("the home is up without its disk, but LostAt is zero")
	}

	f.report(f.volume(), "a", cluster.VolumeReport{})
	f.run()
	if at := f.volume().LostAt; !at.IsZero() {
		t.Errorf("the disk is back, but LostAt is %v", at)
	}
}

func TestAHomeWithoutItsDiskIsRecoveredOnTime(t *testing.T) {
	f := newDatabase(t, protected("1", "1m"))
	f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
	f.report(f.volume(), "a", cluster.VolumeReport{Missing: true, Vanished: true})
	f.run()

	f.wait(59 * time.Second)
	if m := f.volume().Moving; m != nil {
		t.Fatalf("before its time: %+v", m)
	}

	f.wait(time.Second)
	f.finish(copying, last)
	f.wantOn("db", "b")
	if former := f.volume().Former; !former[0].Lost {
		t.Errorf("no alert would name the later writes on the disk: %+v", former)
	}
}

func TestALostVolumeIsRecoveredFromAMachineThatJoinsAgain(t *testing.T) {
	withCopy := func(t *testing.T) fixture {
		f := newDatabase(t, protected("1", "1m"))
		f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		f.report(f.volume(), "a", cluster.VolumeReport{Lease: f.volume().Lease})
		return f
	}
	withOldData := func(t *testing.T) fixture {
		f := newDatabase(t)
		f.request(cluster.SourceHome, "b")
		f.finish(copying, last)
		return f
	}

	for name, tt := range map[string]struct {
		given   func(*testing.T) fixture
		holder  string
		removed bool
	}{
		"a removed holder":      {withCopy, "b", true},
		"a holder that is down": {withCopy, "b", false},
		"a removed former home": {withOldData, "a", true},
	} {
		t.Run(name, func(t *testing.T) {
			f := tt.given(t)
			plantest.Change(f.Swarm, tt.holder, func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
			f.setState(f.volume().Home, swarm.NodeStateDown)
			if tt.removed {
				f.removeNode(tt.holder)
				f.wantProblem(f.volume(), "let "+tt.holder+" join again")
			}

			f.rejoin(tt.holder)
			again := tt.holder + "2"
			if got := f.volume().CopyOn; !slices.Contains(got, again) {
				t.Fatalf("CopyOn is %q, so %s is never asked for its copy", got, again)
			}

			f.report(f.volume(), again, cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
			f.wait(time.Hour)
			f.wantWaiting("db", 1, "continue from a volume replica: shoal volume recover data") // but not without a user
			if copies := homes.List(f.Store.Snapshot(), f.Now)[0].Copies; len(copies) != 1 || copies[0].Down {
				t.Errorf("the copies are listed as %+v", copies)
			}

			f.LeasesRefused = time.Hour
			f.request(cluster.SourceCopy, again)
			f.finish(copying, last)
			f.wantOn("db", again)
			if nodes := f.volume().Nodes(); tt.removed && slices.Contains(nodes, tt.holder) {
				t.Errorf("the removed node still has a part: %q", nodes)
			}
		})
	}
}

// With as many replicas as nodes, every copy lies on the home of another replica.
func TestACopyThatCannotTakeOverIsAProblem(t *testing.T) {
	for _, recoverAfter := range []string{"", "1m"} {
		f := newFixture(t, "a", "b", "c")
		f.deploy("db", 3, mounts("data"), protected("1", recoverAfter))
		for _, v := range f.volumes() {
			f.report(v, v.Home, cluster.VolumeReport{Lease: v.Lease})
			f.report(v, v.CopyOn[0], cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		}
		f.run()
		f.wantProblem(f.volume(), "which has another volume named data. Add a node")

		f.setState(f.volume().Home, swarm.NodeStateDown)
		f.wantProblem(f.volume(), "make room with shoal volume move")
		f.setState(f.volume().Home, swarm.NodeStateReady)

		f.join("d")
		f.report(f.volume(), "d", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		f.run()
		f.wantProblem(f.volume(), "")
	}
}

func TestDataThatNoTaskNeedsIsNotMissed(t *testing.T) {
	f := newDatabase(t)
	f.update("db", replicas(3))
	f.update("db", replicas(1))

	kept := f.places("db")[0]
	for _, node := range []string{"a", "b", "c"} {
		v, _ := f.Store.Snapshot().VolumeAt(node, "data")
		plantest.Change(f.Swarm, node, func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
		if got := homes.MustMove(f.Store.Snapshot(), v); got != (node == kept) {
			t.Errorf("a drain of %s is said to move its data: %v", node, got)
		}

		plantest.Change(f.Swarm, node, func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityActive })
		f.setState(node, swarm.NodeStateDown)
	}

	for _, s := range homes.List(f.Store.Snapshot(), f.Now) {
		if needed := s.Home == kept; len(s.UsedBy) > 0 != needed || len(s.Problems) > 0 != needed {
			t.Errorf("the data on %s is used by %q, with the problems %v", s.Home, s.UsedBy, s.Problems)
		}
	}

	f.update("db", replicas(3))
	for _, v := range f.volumes() {
		f.wantProblem(v, "which is down")
	}
}

func TestADrainMovesAFewVolumesAtATime(t *testing.T) {
	const services, atOnce = 10, 4
	f := newFixture(t, "a")
	for i := range services {
		f.deploy(fmt.Sprint("db", i), 1, mounts(fmt.Sprint("data", i), fmt.Sprint("log", i)))
	}
	f.join("b", "c")
	f.setAvailability("a", swarm.NodeAvailabilityDrain)

	wantMoves := func(want int) {
		t.Helper()
		moves := map[string]bool{}
		for _, v := range f.volumes() {
			if v.Moving != nil {
				moves[v.Moving.ID] = true
			}
		}
		if len(moves) != want {
			t.Fatalf("there are %d moves, want %d", len(moves), want)
		}
	}

	for left := services; left > 0; left -= atOnce {
		wantMoves(min(left, atOnce))
		for task := range store.List[*cluster.Task](f.Store.Snapshot()) {
			if task.WantsToRun() && task.NodeID == "" {
				t.Fatalf("%s has stopped before its turn", task.Name())
			}
		}

		f.finish(copying)
		wantMoves(min(left, atOnce))
		f.finish(last)
	}

	if left := slices.Collect(f.Store.Snapshot().VolumesByHome("a")); len(left) > 0 {
		t.Errorf("%d volumes are still on a", len(left))
	}
}

func TestAStoppedDaemonLosesOnlyWhatIsUnderALease(t *testing.T) {
	f := newDatabase(t, protected("1", "1m"))
	stop := func(node string, lost ...string) {
		plantest.Change(f.Swarm, node, func(n *cluster.Node) {
			n.Status.State, n.Stop.Lost = swarm.NodeStateDisconnected, lost
		})
		f.run()
	}

	stop("b")
	stop("a")
	if v := f.volume(); !v.LostAt.IsZero() || !slices.Equal(v.CopyOn, []string{"b"}) {
		t.Errorf("LostAt is %v and CopyOn %q, want zero and b", v.LostAt, v.CopyOn)
	}

	stop("a", f.volume().ID)
	if f.volume().LostAt.IsZero() {
		t.Error("--recover-after has not begun to count")
	}
}

func TestAPausedNodeIsTheLastChoiceForACopy(t *testing.T) {
	for _, paused := range []string{"a", "b", "c"} {
		f := newFixture(t, "a", "b", "c")
		plantest.Change(f.Swarm, paused, func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityPause })
		f.deploy("db", 1, mounts("data"), protected("1", "1m"))

		if got := f.volume().CopyOn; len(got) != 1 || got[0] == paused {
			t.Errorf("got copies on %v, want one on a node that can take over, unlike %s", got, paused)
		}
	}
}
