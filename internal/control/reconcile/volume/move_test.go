package volume_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/volume"
	"shoal.dev/shoal/internal/volume/homes"
)

const copying, last = cluster.StepCopying, cluster.StepLast

// request begins a move of the first volume, as package control does.
func (f fixture) request(source cluster.MoveSource, to string) {
	move := cluster.VolumeMove{ID: f.NewID(), To: to, Source: source}
	move.Requested = true
	changes := homes.Load(f.Store.Snapshot()).GroupOf(f.volume()).Begin(move)
	if _, _, err := f.Store.Propose(f.Context(), []store.Group{{Changes: changes}}); err != nil {
		f.Fatal(err)
	}
	f.run()
}

func TestTasksRunUntilTheirDataIsCopied(t *testing.T) {
	for name, cause := range map[string]func(fixture){
		"request":    func(f fixture) { f.request(cluster.SourceHome, "b") },
		"drain":      func(f fixture) { f.setAvailability("a", swarm.NodeAvailabilityDrain) },
		"constraint": func(f fixture) { f.update("db", constraint("node.id==b")) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newDatabase(t, inStack)
			f.deploy("dump", 1, mounts("data", "dumps"), inStack)
			cause(f)
			f.wantOn("db", "a")

			f.finish(copying)
			f.wantWaiting("dump", 1, "is on its way to b")

			f.finish(last)
			f.wantOn("db", "b")
			f.wantOn("dump", "b")
			for _, v := range f.volumes() {
				if v.Home != "b" || v.Epoch != 2 || !v.Former[0].HandedOver {
					t.Errorf("%+v", v)
				}
			}
		})
	}
}

func TestAFailedMoveLeavesTasksAtHome(t *testing.T) {
	for want, fail := range map[string]func(fixture){
		"b is down":      func(f fixture) { f.setState("b", swarm.NodeStateDown) },
		"took more than": func(f fixture) { f.wait(time.Hour) },
		"a: in use": func(f fixture) {
			f.report(f.volume(), "a", cluster.VolumeReport{Move: f.volume().Moving.ID, MoveErr: "in use"})
		},
	} {
		t.Run(want, func(t *testing.T) {
			f := newDatabase(t)
			f.request(cluster.SourceHome, "b")
			f.finish(copying)
			fail(f)
			f.run()

			f.wantOn("db", "a")
			if v := f.volume(); v.Epoch != 1 || !strings.Contains(v.LastMove.Err, want) {
				t.Errorf("epoch %d after %+v", v.Epoch, v.LastMove)
			}
		})
	}
}

func TestOnlyProofAdvancesAMove(t *testing.T) {
	f := newDatabase(t)
	f.request(cluster.SourceHome, "b")
	f.report(f.volume(), "b", cluster.VolumeReport{Move: f.volume().Moving.ID, Done: copying})
	f.plan()
	f.Now = f.Now.Add(5 * time.Minute)
	f.plan()
	if step := f.volume().Moving.Step; step != cluster.StepStopping {
		t.Fatalf("at step %s while the task runs", step)
	}

	f.report(f.volume(), "b", cluster.VolumeReport{Move: "an earlier attempt", Done: last})
	f.run()
	f.wantWaiting("db", 1, "is on its way")
}

func TestADrainThatIsUndoneStopsNothing(t *testing.T) {
	f := newDatabase(t)
	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.setAvailability("a", swarm.NodeAvailabilityActive)
	if v := f.volume(); v.Moving != nil || v.LastMove != nil || len(f.Tasks("db")) != 1 {
		t.Errorf("%d tasks, %+v", len(f.Tasks("db")), v)
	}
}

func TestADrainTriesEveryNode(t *testing.T) {
	f := newDatabase(t)
	f.join("d")
	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	for _, node := range []string{"b", "c"} {
		f.report(f.volume(), node, cluster.VolumeReport{Move: f.volume().Moving.ID, MoveErr: "no room"})
		f.run()
		f.wantOn("db", "a")
		f.wait(time.Minute)
	}

	f.finish(copying, last)
	f.wantOn("db", "d")
}

func TestACopyLeavesAFailingDisk(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	f.join("d")
	for _, step := range []struct {
		node   string
		report cluster.VolumeReport
		want   string
	}{
		{"b", cluster.VolumeReport{CopyEpoch: 1, CopyErr: "the home's fault"}, "b"},
		{"b", cluster.VolumeReport{CopyEpoch: 1, DiskFault: true}, "b c"},
		{"c", cluster.VolumeReport{DiskFault: true}, "b c d"},
		{"d", cluster.VolumeReport{CopyEpoch: 1}, "d"},
	} {
		f.report(f.volume(), step.node, step.report)
		f.run()
		if got := strings.Join(f.volume().CopyOn, " "); got != step.want {
			t.Fatalf("copies on %s, want %s", got, step.want)
		}
	}
}

func TestADrainWithoutATarget(t *testing.T) {
	f := newDatabase(t)
	f.deploy("search", 3, mounts("index"))
	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.setAvailability("b", swarm.NodeAvailabilityDrain) // c has an index of its own
	f.wantOn("search", "c", "c", "c")
}

func TestReplicasStopOneAfterAnother(t *testing.T) {
	f := newFixture(t, "a")
	f.deploy("db", 2, mounts("data{{.Task.Slot}}"))
	f.join("b", "c")
	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.finish(copying)
	f.wantWaiting("db", 1, "is on its way")

	f.finish(last, last)
	f.wantOn("db", "b", "c")
}

func TestAPausedUpdateStopsNoFurtherReplica(t *testing.T) {
	f := newFixture(t, "a")
	f.deploy("db", 2, mounts("data{{.Task.Slot}}"))
	f.join("b")
	f.update("db", constraint("node.id==b"))
	f.finish(copying)
	f.update("db", func(s *cluster.Service) { s.UpdateStatus.State = swarm.UpdateStatePaused })
	f.finish(last)
	f.wait(time.Hour)
	f.wantOn("db", "b", "a")

	f.update("db", func(s *cluster.Service) { s.UpdateStatus = nil })
	f.finish(last)
	f.wantOn("db", "b", "b")
}

func TestVolumesOfOneTaskAreBroughtTogether(t *testing.T) {
	f := newDatabase(t, inStack)
	f.deploy("web", 1, mounts("files"), inStack, constraint("node.id==c"))
	f.deploy("dump", 1, mounts("data", "files"), inStack)
	f.wantWaiting("dump", 1, "its data is on two nodes")

	f.finish(copying, last)
	f.wantOn("db", "c")
	f.wantOn("dump", "c")
}

func TestVolumesRecoveredOnTwoNodesAreBroughtTogetherAtOnce(t *testing.T) {
	f := newDatabase(t, mounts("data", "dump"))
	f.setState("a", swarm.NodeStateDown)
	for i, v := range f.volumes() {
		plantest.Change(f.Swarm, v.ID, func(v *cluster.Volume) {
			v.Home, v.LostAt = []string{"b", "c"}[i], time.Time{}
			v.LastMove = &cluster.VolumeMove{To: v.Home, Source: cluster.SourceCopy, Since: f.Now}
		})
	}
	f.run()
	f.wantWaiting("db", 1, "its data is on two nodes")

	f.finish(copying, last)
	f.wantOn("db", f.volume().Home)
}

func TestARestoreAtHome(t *testing.T) {
	f := newDatabase(t)
	f.request(cluster.SourceBackup, "a")
	f.finish(copying, last)
	f.wantWaiting("db", 1, "completing a move")

	f.report(f.volume(), "a", cluster.VolumeReport{})
	f.run()
	f.wantOn("db", "a")
}

func TestACopyStaysUntilItsSuccessorIsComplete(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	wantCopies := func(nodes ...string) {
		t.Helper()
		f.run()
		if got := f.volume().CopyOn; !slices.Equal(got, nodes) {
			t.Fatalf("copies on %q, want %q", got, nodes)
		}
	}

	wantCopies("b")
	f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1})
	f.setAvailability("b", swarm.NodeAvailabilityDrain)
	wantCopies("b", "c")
	f.report(f.volume(), "c", cluster.VolumeReport{CopyEpoch: 1})
	wantCopies("c")
	if _, ok := f.volume().Reports["b"]; ok {
		t.Error("the deleted copy still counts")
	}

	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) { v.Settings.Copies = 0 })
	f.update("db", restart) // the label has not changed
	wantCopies()
}

// newLostDatabase returns a database with a copy on b, whose home has been down for longer than its RecoverAfter.
func newLostDatabase(t *testing.T, leaseConfirmed bool) fixture {
	f := newDatabase(t, protected("1", "10m"))
	f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
	if leaseConfirmed {
		f.report(f.volume(), "a", cluster.VolumeReport{Lease: f.volume().Lease})
	}

	f.setState("a", swarm.NodeStateDown)
	f.wait(9 * time.Minute)
	f.wantWaiting("db", 1, "shoal volume recover data")
	f.wait(time.Minute)
	f.finish(copying, last)
	return f
}

func TestRecoveryWaitsForTheLease(t *testing.T) {
	f := newLostDatabase(t, true)
	f.LeasesRefused = cluster.LeaseDuration
	f.wait(5 * time.Minute) // a clock that jumps
	f.wantWaiting("db", 1, "is on its way to b")

	f.LeasesRefused += 5 * time.Second
	f.setAvailability("b", swarm.NodeAvailabilityPause) // the successor stays unplaced
	if v := f.volume(); v.Home != "b" || v.Former[0].HandedOver || v.IsLeased() {
		t.Errorf("%+v", v)
	}
	if slices.ContainsFunc(f.Tasks("db"), f.Store.Snapshot().IsStranded) {
		t.Error("the old task could be taken back")
	}
}

func TestShortLeaseCountsOnceTheHomeHasConfirmedIt(t *testing.T) {
	for confirmed, want := range map[time.Duration]string{10 * time.Second: "b", 0: "a"} {
		f := newDatabase(t, protected("1", "10s"))
		f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		f.report(f.volume(), "a", cluster.VolumeReport{Lease: f.volume().Lease, ShortLease: confirmed})

		f.setState("a", swarm.NodeStateDown)
		if v := f.volume(); !v.RefusesLease() || v.Moving.Step != copying {
			t.Fatalf("got the move %+v, want leases refused before the target has done anything", v.Moving)
		}

		f.LeasesRefused = 10 * time.Second
		f.finish(copying, last)
		f.wantWaiting("db", 1, "is on its way to b")

		f.LeasesRefused = 12 * time.Second
		f.wait(2 * time.Second)
		if got := f.volume().Home; got != want {
			t.Errorf("with a confirmed lease of %s, the home is %s after 12 s, want %s", confirmed, got, want)
		}
	}
}

func TestNoRecoveryWithoutAConfirmedLease(t *testing.T) {
	newLostDatabase(t, false).wantWaiting("db", 1, "shoal volume recover data")
}

func TestAReturningHomeEndsARecovery(t *testing.T) {
	f := newLostDatabase(t, true)
	f.LeasesRefused = time.Hour
	f.setState("a", swarm.NodeStateReady)
	f.wantOn("db", "a")
	if v := f.volume(); !v.GrantsLease("a", 1) {
		t.Errorf("%+v", v)
	}
}

func TestOnlyAFirstCopyTriggersAPlan(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	for pass, want := range []int{1, 0} {
		e := store.Event{Kind: cluster.KindVolume, Old: f.volume()}
		f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: time.Unix(int64(pass), 0)})
		reported := *f.volume()
		reported.Version = e.Old.GetMeta().Version // a node's report writes only the state part
		e.New = &reported

		if keys := (volume.Planner{}).Keys(f.Store.Snapshot(), e); len(keys) != want {
			t.Errorf("pass %d: keys %q", pass, keys)
		}
	}
}

func TestRecoveryNeedsFreshCopiesOfOneMoment(t *testing.T) {
	for ages, want := range map[[2]time.Duration]string{
		{time.Minute, time.Minute}: "is on its way to b",
		{time.Minute, time.Second}: "shoal volume recover",
		{time.Hour, time.Hour}:     "shoal volume recover",
	} {
		f := newDatabase(t, mounts("data", "log"), protected("1", "10m"), func(s *cluster.Service) {
			m := s.Spec.TaskTemplate.ContainerSpec.Mounts
			m[1].VolumeOptions = m[0].VolumeOptions
		})
		for i, age := range ages {
			f.report(f.volumes()[i], "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now.Add(-age)})
			f.report(f.volumes()[i], "a", cluster.VolumeReport{Lease: f.volumes()[i].Lease})
		}

		f.setState("a", swarm.NodeStateDown)
		f.wait(10 * time.Minute)
		f.wantWaiting("db", 1, want)
	}
}

// placeBeforeLoss sends a new task to node a, which then reports that the volume is missing.
func (f fixture) placeBeforeLoss() {
	f.update("db", replicas(0))
	plantest.Change(f.Swarm, "db", replicas(1))
	f.plan()
	f.report(f.volume(), "a", cluster.VolumeReport{Missing: true})
	f.plan()
}

func TestAWaitingTaskDoesNotKeepARemovedVolume(t *testing.T) {
	f := newDatabase(t)
	f.placeBeforeLoss()
	if len(f.volumes()) > 0 {
		t.Error("the node waits for the record to go, and the record for the task")
	}
}

func TestAWaitingTaskDoesNotHoldUpARecovery(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	f.placeBeforeLoss()
	f.request(cluster.SourceCopy, "b")
	f.finish(copying, last)
	f.wantOn("db", "b")
}

func TestANewHomeThatDiesLeavesTheOldData(t *testing.T) {
	f := newDatabase(t)
	f.request(cluster.SourceHome, "b")
	f.finish(copying, last)
	f.setState("b", swarm.NodeStateDown)
	f.wantWaiting("db", 1, "shoal volume recover data")

	f.report(f.volume(), "a", cluster.VolumeReport{}) // it has been removed
	f.run()
	f.wantWaiting("db", 1, "shoal volume forget data")
}

func TestALeaseWithoutARecoveryIsAProblem(t *testing.T) {
	for want, cause := range map[string]option{
		"log, which has no replicas": mounts("data", "log"),
		"log, which needs --recover-after": func(s *cluster.Service) {
			mounts("data", "log")(s)
			protected("1", "")(s)
			m := s.Spec.TaskTemplate.ContainerSpec.Mounts
			m[1].VolumeOptions = m[0].VolumeOptions
		},
		"no node with a volume replica may run db": constraint("node.id==a"),
		"a has not confirmed the lease":            mounts("data"),
	} {
		f := newDatabase(t, cause, protected("1", "10m"))
		f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
		got := homes.Problems(f.Store.Snapshot(), f.volume(), f.Now)
		if len(got) != 1 || !strings.Contains(got[0].Text, want) {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

func TestARemovedNodeLosesItsCopyDuringAMove(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	f.request(cluster.SourceHome, "c")
	b, _ := store.Get[*cluster.Node](f.Store.Snapshot(), "b")
	f.remove(b)
	if v := f.volume(); v.Moving == nil || len(v.CopyOn) > 0 {
		t.Errorf("%+v", v)
	}
}
