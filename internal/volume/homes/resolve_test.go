package homes_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

// resolveCase holds a swarm, and the verdict on a new task of db.1. Volumes are listed as HOME:NAME.
type resolveCase struct {
	given   func(w world)
	volumes string // "" if the task starts empty
	wait    string // a part of the reason, or "" if it does not wait
	leaving string
	avoid   string
	shared  bool
}

func checkVerdicts(t *testing.T, common func(w world), cases map[string]resolveCase) {
	for name, want := range cases {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			common(w)
			want.given(w)

			got := homes.Load(w.snapshot()).Resolve(w.nextTask("db", 1))
			wantList(t, "the volumes", refs(got.Volumes), want.volumes)
			wantList(t, "the volumes that leave", refs(got.Leaving), want.leaving)
			wantList(t, "the nodes to avoid", slices.Compact(slices.Sorted(slices.Values(got.Avoid))), want.avoid)
			wantText(t, "the reason to wait", got.Wait, want.wait)
			if got.Shared != want.shared {
				t.Errorf("shared is %v, want %v", got.Shared, want.shared)
			}
		})
	}
}

func wantList(t *testing.T, what string, got []string, want string) {
	t.Helper()
	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("%s: got %q, want %q", what, got, strings.Fields(want))
	}
}

// wantText checks that got contains want, and is empty if want is.
func wantText(t *testing.T, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func nothing(world) {}

func dataOnA(w world) { w.record("a", "data", usedBy("db", 1)) }

// TestWhatATaskDoesAboutItsHome is the table under "Where a task goes" in docs/reference/volumes.md.
func TestWhatATaskDoesAboutItsHome(t *testing.T) {
	checkVerdicts(t, dataOnA, map[string]resolveCase{
		"up": {given: nothing, volumes: "a:data"},
		"down": {
			given:   func(w world) { w.setDown("a") },
			volumes: "a:data",
			wait:    "is on a, which is down. Wait for it, or give it up: shoal volume forget data",
		},
		"down, with a copy": {
			given:   func(w world) { w.changeVolume("a:data", copiedTo("b", w.Now)); w.setDown("a") },
			volumes: "a:data",
			wait:    "continue from a volume replica: shoal volume recover data",
		},
		"down and drained": {
			given:   func(w world) { w.drain("a"); w.setDown("a") },
			volumes: "a:data",
			wait:    "which is down",
		},
		"removed": {
			given:   func(w world) { w.removeNode("a") },
			volumes: "a:data",
			wait:    "was on a, which has left the swarm",
		},
		"up, without its disk": {
			given:   func(w world) { w.changeVolume("a:data", vanished) },
			volumes: "a:data",
			wait:    "has vanished from a. Mount its disk",
			avoid:   "a",
		},
		"up, after volume rm": {
			given: func(w world) { w.changeVolume("a:data", removed) },
		},
		"up, after volume rm, with copies": {
			given:   func(w world) { w.changeVolume("a:data", removed, copiedTo("b", w.Now)) },
			volumes: "a:data",
			wait:    "was removed from a. To continue from a volume replica",
			avoid:   "a",
		},
		"up, after volume rm, with backups": {
			given:   func(w world) { w.changeVolume("a:data", removed, backedUp) },
			volumes: "a:data",
			wait:    "was removed from a",
			avoid:   "a",
		},
		"up, with a volume that is on NFS": {
			given: func(w world) { w.changeVolume("a:data", external) },
		},
		"drained": {
			given:   func(w world) { w.drain("a") },
			volumes: "a:data",
			wait:    "is on a and has to move first",
			leaving: "a:data",
		},
		"ruled out by a constraint": {
			given:   func(w world) { w.update("db", constraint("node.id!=a")) },
			volumes: "a:data",
			wait:    "is on a and has to move first",
			leaving: "a:data",
		},
		"drained, and the data is being copied": {
			given:   func(w world) { w.drain("a"); w.changeVolume("a:data", movingTo("b", cluster.StepCopying)) },
			volumes: "a:data",
			wait:    "is on its way to b",
			leaving: "a:data",
			avoid:   "b",
		},
		"drained, and no node can take the data": {
			given:   func(w world) { w.drain("a"); w.changeVolume("a:data", stuck) },
			volumes: "a:data",
			wait:    "is on a and cannot move: no node has room",
			leaving: "a:data",
		},
		// The verdict ties the task to its home. Package placement finds that it does not fit, and names volume move.
		"paused": {
			given:   func(w world) { w.setAvailability("a", swarm.NodeAvailabilityPause) },
			volumes: "a:data",
		},
		"full": {
			given:   func(w world) { w.changeNode("a", func(n *cluster.Node) { n.DiskFull = 99 }) },
			volumes: "a:data",
		},
		"not the home of the task's other volume": {
			given:   func(w world) { w.update("db", mountVolumes("data", "wal")); w.record("b", "wal", usedBy("db", 1)) },
			volumes: "a:data b:wal",
			wait:    "its data is on two nodes, data on a and wal on b",
		},
	})
}

func TestWhatATaskDoesDuringAMove(t *testing.T) {
	movedFromC := func(reportedEpoch uint64) volumeOption {
		return func(v *cluster.Volume) {
			v.Epoch, v.Former = 2, []cluster.FormerHome{{Node: "c", Epoch: 1}}
			v.Reports["c"] = cluster.VolumeReport{Epoch: reportedEpoch}
		}
	}

	checkVerdicts(t, dataOnA, map[string]resolveCase{
		"copying": {
			given:   func(w world) { w.changeVolume("a:data", movingTo("b", cluster.StepCopying)) },
			volumes: "a:data",
			avoid:   "b",
		},
		"stopping": {
			given:   func(w world) { w.changeVolume("a:data", movingTo("b", cluster.StepStopping)) },
			volumes: "a:data",
			wait:    "is on its way to b",
			avoid:   "a b",
		},
		"the former home has not heard of it": {
			given:   func(w world) { w.changeVolume("a:data", movedFromC(1)) },
			volumes: "a:data",
			avoid:   "c",
		},
		"the former home has put its data aside": {
			given:   func(w world) { w.changeVolume("a:data", movedFromC(2)) },
			volumes: "a:data",
		},
	})
}

func TestWhichDataATaskTakes(t *testing.T) {
	checkVerdicts(t, nothing, map[string]resolveCase{
		"none, if there is none": {given: nothing},
		"its slot's own, though other data is newer": {
			given:   func(w world) { dataOnA(w); w.record("b", "data", lastUsedOnDay(9)) },
			volumes: "a:data",
		},
		"else the most recently used": {
			given: func(w world) {
				w.record("a", "data", lastUsedOnDay(1))
				w.record("b", "data", lastUsedOnDay(3))
				w.record("c", "data", lastUsedOnDay(2))
			},
			volumes: "b:data",
		},
		"but first that which lies beside its own other volume": {
			given: func(w world) {
				w.update("db", mountVolumes("data", "wal"))
				w.record("a", "data", lastUsedOnDay(9))
				w.record("b", "data", lastUsedOnDay(1))
				w.record("b", "wal", usedBy("db", 1))
			},
			volumes: "b:wal b:data",
		},
		"that of a slot which is gone": {
			given:   func(w world) { w.record("b", "data", usedBy("db", 2)) },
			volumes: "b:data",
		},
		"not that of a slot which has a task": {
			given: func(w world) { w.record("b", "data", usedBy("db", 2)); w.run("db", 2, "") },
		},
		"unless that is all there is, and it is lost": {
			given:   func(w world) { w.record("b", "data", usedBy("db", 2)); w.run("db", 2, ""); w.setDown("b") },
			volumes: "b:data",
			wait:    "is on b, which is down",
		},
		"that of another service of its stack": {
			given:   func(w world) { w.deploy("dump"); w.record("b", "data", usedBy("dump", 1)) },
			volumes: "b:data",
		},
		"also while that service's first task is starting": {
			given:   func(w world) { w.deploy("dump"); w.run("dump", 1, "b", starting) },
			volumes: "b:data",
		},
		"not if constraints keep the two apart": {
			given: func(w world) {
				w.update("db", constraint("node.id==a"))
				w.deploy("standby", constraint("node.id==b"))
				w.record("b", "data", usedBy("standby", 1))
			},
		},
		"not a volume that was removed": {
			given: func(w world) { w.record("b", "data", removed) },
		},
		"not that of another stack": {
			given: func(w world) { w.update("db", inStack("blog")); w.record("b", "data") },
		},
		"an adopted volume": {
			given:   func(w world) { w.record("b", "data", func(v *cluster.Volume) { v.Owners = nil }) },
			volumes: "b:data",
		},
	})
}

func TestAReplicaWhoseDataIsOutOfReach(t *testing.T) {
	twoReplicas := func(w world) { dataOnA(w); w.record("b", "data", usedBy("db", 2)) }
	checkVerdicts(t, twoReplicas, map[string]resolveCase{
		"starts empty while another runs": {
			given: func(w world) { w.run("db", 2, "b"); w.setDown("a") },
		},
		"also if its data cannot move": {
			given:   func(w world) { w.run("db", 2, "b"); w.drain("a"); w.changeVolume("a:data", stuck) },
			leaving: "a:data",
		},
		"waits if its data can move": {
			given:   func(w world) { w.run("db", 2, "b"); w.drain("a") },
			volumes: "a:data",
			wait:    "has to move first",
			leaving: "a:data",
		},
		"waits while the other is only starting": {
			given:   func(w world) { w.run("db", 2, "b", starting); w.setDown("a") },
			volumes: "a:data",
			wait:    "which is down",
		},
		"waits if it has copies": {
			given: func(w world) {
				w.run("db", 2, "b")
				w.setDown("a")
				w.changeVolume("a:data", copiedTo("c", w.Now))
			},
			volumes: "a:data",
			wait:    "shoal volume recover a:data",
		},
		"waits if it has backups": {
			given:   func(w world) { w.run("db", 2, "b"); w.setDown("a"); w.changeVolume("a:data", backedUp) },
			volumes: "a:data",
			wait:    "which is down",
		},
	})
}

func TestTwoSlotsWithOneVolume(t *testing.T) {
	doubledUp := func(w world) { w.record("b", "data", usedBy("db", 1), usedBy("db", 2)); w.run("db", 2, "b") }
	checkVerdicts(t, doubledUp, map[string]resolveCase{
		"share it": {given: nothing, volumes: "b:data", shared: true},
		"part when there is free data": {
			given:   func(w world) { w.record("a", "data") },
			volumes: "a:data",
		},
		"stay while that is lost": {
			given:   func(w world) { w.record("a", "data", backedUp); w.setDown("a") },
			volumes: "b:data",
			shared:  true,
		},
		"stay if they have a second volume": {
			given: func(w world) {
				w.update("db", mountVolumes("data", "wal"))
				w.record("a", "data")
				w.record("b", "wal", usedBy("db", 1), usedBy("db", 2))
			},
			volumes: "b:data b:wal",
			shared:  true,
		},
	})
}
