package volume_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// refuse makes the target of the first volume's move give it up.
func (f fixture) refuse(hasFiles bool) {
	m := f.volume().Moving
	f.report(f.volume(), m.To, cluster.VolumeReport{Move: m.ID, MoveErr: "no", IsObstructed: hasFiles})
	f.run()
}

// accept makes the target of the first volume's move find files to adopt.
func (f fixture) accept() {
	f.Helper()
	m := f.volume().Moving
	if m == nil || m.Source != cluster.SourceTarget {
		f.Fatalf("got the move %+v, want one that adopts the target's files", m)
	}

	f.report(f.volume(), m.To, cluster.VolumeReport{Move: m.ID, Done: last})
	f.run()
}

func TestATaskUsesTheFilesOnTheNodeThatItIsSentTo(t *testing.T) {
	f := newDatabase(t)
	f.update("db", constraint("node.id==b"))
	f.refuse(true)
	f.accept()

	f.wantOn("db", "b")
	if former := f.volume().Former[0]; former.HandedOver || !former.Lost {
		t.Errorf("got the former home %+v, want its data kept and reported", former)
	}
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
	f := newFixture(t, "a")
	f.Store.SetClock(func() time.Time { return f.Now })
	f.deploy("db", 1, mounts("data"))
	f.join("b", "c")
	f.setState("a", swarm.NodeStateDown)
	f.update("db", constraint("node.id==b"))
	f.wait(time.Second)
	f.refuse(false)
	f.wait(time.Hour)
	f.wantWaiting("db", 1, "shoal volume adopt NODE data")

	f.update("db", constraint("node.id==c"))
	f.accept()
	f.wantOn("db", "c")

	f.setState("a", swarm.NodeStateReady)
	f.wantOn("db", "c")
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
			f.deploy("db", 2, mounts("data"))
			f.wantOn("db", "a", "b")
			f.join("c")
			f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))

			removed, _ := f.Store.Snapshot().VolumeAt(tt.removed, "data")
			f.report(removed, tt.removed, cluster.VolumeReport{Missing: true})
			f.run()

			other := f.volume()
			f.deploy("busy", 3, constraint("node.id=="+other.Home))
			f.deploy("db", 1, mounts("data"), constraint(tt.constraint))
			f.finish(copying, last)
			if got, isThere := f.Store.Snapshot().VolumeAt(f.places("db")[0], "data"); !isThere ||
				(got.ID == other.ID) != tt.wantsOther {
				t.Errorf("db is on %q with %+v, want the other replica's data: %v", f.places("db"), got, tt.wantsOther)
			}
		})
	}
}
