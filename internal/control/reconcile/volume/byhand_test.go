package volume_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// refuse makes the target of the first volume's move give it up.
func (f fixture) refuse(hasFiles bool) {
	m := f.volume().Moving
	f.report(f.volume(), m.To, cluster.VolumeReport{Move: m.ID, MoveErr: "no", IsObstructed: hasFiles})
	f.run()
}

// newClockedFixture is like newFixture, with records that bear the fixture's time.
func newClockedFixture(t *testing.T, nodes ...string) fixture {
	f := newFixture(t, nodes...)
	f.Store.SetClock(func() time.Time { return f.Now })
	return f
}

// wantUntouched checks that exactly these nodes have a volume, and that none is moving, has moved or has a problem.
func (f fixture) wantUntouched(nodes ...string) {
	f.Helper()
	var got []string
	for _, v := range f.volumes() {
		got = append(got, v.Home)
		if problems := homes.Problems(f.Store.Snapshot(), v, f.Now); v.Epoch != 1 || v.Moving != nil || len(problems) > 0 {
			f.Errorf("the volume on %s has epoch %d, move %+v and problems %v; want it untouched",
				v.Home, v.Epoch, v.Moving, problems)
		}
	}
	if slices.Sort(got); !slices.Equal(got, nodes) {
		f.Errorf("got volumes on %q, want %q", got, nodes)
	}
}

func readOnly(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Mounts[0].ReadOnly = true }

func TestATaskUsesTheFilesOnTheNodeThatItIsSentTo(t *testing.T) {
	f := newDatabase(t, inStack)
	f.deploy("dump", 1, mounts("data"), inStack)
	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) { v.Settings.Backup.Place = "far" })
	f.update("db", constraint("node.id==b"))
	f.refuse(true)
	f.wantOn("db", "b")
	f.wantOn("dump", "a")
	if v, _ := f.Store.Snapshot().VolumeAt("b", "data"); v.Settings.Backup.Place != "far" {
		t.Errorf("got the settings %+v on b, want the backups to go on", v.Settings)
	}

	f.update("db", constraint("node.id==a"))
	f.wantOn("db", "a")
}

func TestATaskUsesANodesFilesOnlyIfItHasAllItsVolumes(t *testing.T) {
	for hasLog, want := range map[bool]string{true: "b", false: "a"} {
		f := newDatabase(t, mounts("data", "wal"))
		f.update("db", constraint("node.id==b"))
		f.refuse(true)
		f.wantOn("db", "a")

		wal := f.volumes()[1]
		f.report(wal, "b", cluster.VolumeReport{Move: wal.Moving.ID, IsObstructed: hasLog})
		f.run()
		f.wantOn("db", want)
	}
}

func TestAVisitorMovesNoData(t *testing.T) {
	for name, tt := range map[string]struct {
		options     []option
		isRecreated bool
	}{
		"a reader":                  {[]option{readOnly}, false},
		"a reader in another stack": {[]option{readOnly, label(cluster.LabelStack, "checks")}, false},
		"a service created again":   {nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newClockedFixture(t, "a")
			f.deploy("db", 1, mounts("data"), inStack)
			f.join("b", "c")

			options := append([]option{mounts("data")}, tt.options...)
			f.deploy("check", 1, append(options, constraint("node.id==a"))...)
			for _, node := range []string{"b", "a", "c"} {
				f.wait(time.Minute)
				if tt.isRecreated {
					f.remove(plantest.Get[*cluster.Service](f.Swarm, "check"))
					f.deploy("check", 1, append(options, constraint("node.id=="+node))...)
				} else {
					f.update("check", constraint("node.id=="+node))
				}
				f.wantOn("check", node)
				f.wantOn("db", "a")
			}
			f.wantUntouched("a", "b", "c")
		})
	}
}

func TestAStackThatIsDeployedAgainTakesItsDataAlong(t *testing.T) {
	f := newClockedFixture(t, "a")
	f.deploy("db", 1, mounts("data"), inStack)
	f.join("b")
	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	f.wait(time.Minute)

	f.deploy("dump", 1, mounts("data"), readOnly, inStack, constraint("node.id==b"))
	f.deploy("db", 1, mounts("data"), inStack, constraint("node.id==b"))
	f.finish(copying, last)
	f.wantOn("db", "b")
	if got := f.volumes(); len(got) != 1 {
		t.Errorf("got %d volumes, want only the one that has moved", len(got))
	}
}

func TestAPrimaryAndAStandbyChangePlaces(t *testing.T) {
	for _, isLost := range []bool{false, true} {
		f := newClockedFixture(t, "a", "b", "c")
		setRole := func(node, role string) {
			plantest.Change(f.Swarm, node, func(n *cluster.Node) { n.Spec.Labels = map[string]string{"pg": role} })
		}
		for node, role := range map[string]string{"a": "primary", "b": "standby"} {
			setRole(node, role)
			f.deploy(role, 1, mounts("data"), inStack, constraint("node.labels.pg=="+role))
		}

		f.update("standby", replicas(0))
		if isLost {
			f.setState("a", swarm.NodeStateDown)
		}
		setRole("a", "standby")
		setRole("b", "primary")
		f.wait(time.Minute)
		f.wantOn("primary", "b")

		f.setState("a", swarm.NodeStateReady)
		f.update("standby", replicas(1))
		f.wantOn("standby", "a")
		f.wantUntouched("a", "b")
	}
}

func TestOnlyAConstraintSendsATaskToAnotherVolume(t *testing.T) {
	for want, cause := range map[string]func(fixture){
		"which is down":      func(f fixture) { f.setState("a", swarm.NodeStateDown) },
		"has left the swarm": func(f fixture) { f.removeNode("a") },
		"cannot move":        func(f fixture) { f.setAvailability("a", swarm.NodeAvailabilityDrain) },
	} {
		f := newFixture(t, "a", "b")
		f.deploy("db", 2, mounts("data"), constraint("node.labels.slow!=yes"))
		f.update("db", replicas(1))
		f.wantOn("db", "a")
		cause(f)
		f.wantWaiting("db", 1, want)

		f.update("db", constraint("node.id==b"))
		f.wait(time.Minute)
		f.wantOn("db", "b")
	}
}

func TestTheAdviceIfEveryNodeHasAVolumeOfTheName(t *testing.T) {
	f := newFixture(t, "a")
	f.deploy("app", 1, mounts("logs"))
	f.join("b")
	f.deploy("shipper", 1, mounts("logs"), label(cluster.LabelData, cluster.DataAny), constraint("node.id==b"))
	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.wantWaiting("app", 1, "shoal service update --data any app")

	f.update("app", label(cluster.LabelData, cluster.DataAny))
	f.wantOn("app", "b")
}

func TestNoOtherMoveUsesOrReplacesSuchFiles(t *testing.T) {
	for name, cause := range map[string]func(fixture){
		"request":   func(f fixture) { f.request(cluster.SourceHome, "b") },
		"drain":     func(f fixture) { f.setAvailability("a", swarm.NodeAvailabilityDrain) },
		"two nodes": func(f fixture) { f.update("db", constraint("node.id!=a")) },
		"the mode compose": func(f fixture) {
			f.update("db", func(s *cluster.Service) {
				constraint("node.id==b")(s)
				s.Spec.Labels = map[string]string{cluster.LabelCompatMode: "compose"}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDatabase(t)
			cause(f)
			f.refuse(true)

			f.wantOn("db", "a")
			for _, want := range []string{"shoal volume adopt b data", "shoal --node b volume rm data"} {
				if got := f.volume().LastMove.Err; !strings.Contains(got, want) {
					t.Errorf("the move has ended with %q, want %q", got, want)
				}
			}
		})
	}
}

func TestARestoreByHandAfterALostNode(t *testing.T) {
	f := newClockedFixture(t, "a")
	f.deploy("db", 1, mounts("data"))
	f.join("b", "c")
	f.setState("a", swarm.NodeStateDown)
	f.update("db", constraint("node.id==b"))
	f.wait(time.Second)
	f.refuse(false)
	f.wait(time.Hour)
	f.wantWaiting("db", 1, "shoal volume adopt NODE data")

	f.update("db", constraint("node.id==c"))
	f.refuse(true)
	f.wantOn("db", "c")

	f.setState("a", swarm.NodeStateReady)
	f.wantOn("db", "c")
	f.wantUntouched("a", "c")
}

func TestNoFilesAreAdoptedOverTheLastReplica(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	f.report(f.volume(), "b", cluster.VolumeReport{CopyEpoch: 1, CopiedAt: f.Now})
	f.setState("a", swarm.NodeStateDown)
	f.update("db", constraint("node.id==c"))
	f.wantWaiting("db", 1, "shoal volume recover data")
}

func TestWhatFollowsTheRemovalOfOneReplicasVolume(t *testing.T) {
	for name, tt := range map[string]struct {
		removed, constraint string
		wantsOther          bool
	}{
		"its slot starts empty":         {"a", "node.id!=b", false},
		"also if no constraint says so": {"a", "node.id!=x", false},
		"a task on its node too":        {"b", "node.id==b", false},
		"the other slot keeps its data": {"b", "node.id!=x", true},
		"and takes it to a third node":  {"b", "node.id==c", true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, "a", "b")
			f.deploy("db", 2, mounts("data"), inStack)
			f.wantOn("db", "a", "b")
			f.join("c")
			f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))

			removed, _ := f.Store.Snapshot().VolumeAt(tt.removed, "data")
			f.report(removed, tt.removed, cluster.VolumeReport{Missing: true})
			f.run()

			other := f.volume()
			f.deploy("busy", 3, constraint("node.id=="+other.Home))
			f.deploy("db", 1, mounts("data"), inStack, constraint(tt.constraint))
			f.finish(copying, last)
			if got, isThere := f.Store.Snapshot().VolumeAt(f.places("db")[0], "data"); !isThere ||
				(got.ID == other.ID) != tt.wantsOther {
				t.Errorf("db is on %q with %+v, want the other replica's data: %v", f.places("db"), got, tt.wantsOther)
			}
		})
	}
}
