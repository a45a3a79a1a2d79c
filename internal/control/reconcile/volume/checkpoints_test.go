package volume_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestWhichCheckpointsStay(t *testing.T) {
	// A checkpoint is REVISION:AGE, with the age in hours. Revision 9 is gone. A suffix says what else is special.
	for _, test := range []struct{ name, label, have, want string }{
		{"two hotfixes keep the good one", "24h", "1:3 2:2 3:1", "1:3 2:2 3:1"},
		{"so does a third", "24h", "1:4 2:3 3:2 4:1", "1:4 2:3 3:2 4:1"},
		{"a default one lasts only for its time", "24h", "1:25-default 2:23-default", "2:23-default"},
		{"the oldest expires", "24h", "1:25 2:3 3:2 4:1", "2:3 3:2 4:1"},
		{"the last two stay at any age", "24h", "1:99 2:98 3:97", "2:98 3:97"},
		{"a late retry keeps the first attempt's", "24h", "1:99 1:60 1:30", "1:99 1:30"},
		{"without a migration the newer one will do", "24h", "1:99-image 1:30", "1:30"},
		{"no label", "", "1:25 2:23", "2:23"},
		{"turned off", "0", "1:2 2:1", ""},
		{"its revision is gone, and it lasts for its time", "24h", "9:2 2:1", "9:2 2:1"},
		{"its revision is gone, so it does not stay at any age", "24h", "9:25 2:1", "2:1"},
		{"its deploy has ended first", "24h", "1:2 2:1-unfinished", "1:2"},
		{"the volume has failed over", "24h", "1:2-elsewhere 2:1", "1:2-elsewhere 2:1"},
		{"its node has left", "24h", "1:2-left 2:1", "2:1"},
		{"variables do not displace a release's", "24h", "1:99 2:2-settings 3:1-settings", "1:99 2:2-settings 3:1-settings"},
	} {
		t.Run(test.name, func(t *testing.T) {
			labels := map[string]string{cluster.LabelCheckpoint: test.label}
			f := newDatabase(t, volumeOptions(mount.VolumeOptions{Labels: labels}))
			for revision := range 5 {
				f.Put(&cluster.Config{Config: swarm.Config{ID: fmt.Sprint(revision)}})
			}

			plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
				for id := range strings.FieldsSeq(test.have) {
					v.Checkpoints = append(v.Checkpoints, f.parseCheckpoint(id))
				}
			})
			f.run()

			var got []string
			for _, c := range f.volume().Checkpoints {
				got = append(got, c.ID)
			}
			if strings.Join(got, " ") != test.want {
				t.Errorf("got the checkpoints %q, want %q", got, test.want)
			}
		})
	}
}

// Only a deploy deletes checkpoints early, because a stack's protection can refuse that.
func TestCheckpointsOutlastAVolumeUpdate(t *testing.T) {
	labels := map[string]string{cluster.LabelCheckpoint: "24h"}
	f := newDatabase(t, volumeOptions(mount.VolumeOptions{Labels: labels}))
	f.Put(&cluster.Config{Config: swarm.Config{ID: "1"}})

	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
		v.Checkpoints = []cluster.Checkpoint{f.parseCheckpoint("1:2")}
		v.Settings.Checkpoint = 0
	})
	f.run()

	if v := f.volume(); len(v.Checkpoints) != 1 || v.Settings.Checkpoint != 0 {
		t.Errorf("got the checkpoints %+v with the setting %s, want one with 0s", v.Checkpoints, v.Settings.Checkpoint)
	}
}

func TestMoveTakesCheckpointsAlong(t *testing.T) {
	for _, test := range []struct {
		name, problem string
		isNeeded      bool
		want          string // the home, its checkpoints, the lost ones, and whether the move has failed
	}{
		{"fetched", "", true, "b 1 0 false"},
		{"no room", "no room", false, "b 0 1 false"},
		{"no room, in a protected stack", "no room", true, "a 1 0 true"},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newDatabase(t)
			f.Put(&cluster.Config{Config: swarm.Config{ID: "1"}})

			result := cluster.CheckpointReport{ID: "1:2", At: f.Now}
			f.report(f.volume(), "a", cluster.VolumeReport{Checkpoints: []cluster.CheckpointReport{result}})
			plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
				v.Checkpoints = []cluster.Checkpoint{f.parseCheckpoint("1:2")}
				v.Moving = &cluster.VolumeMove{ID: "m", To: "b", Source: cluster.SourceHome}
				v.Moving.Step, v.Moving.Since, v.Moving.Requested = copying, f.Now, true
				v.Moving.NeedsCheckpoints = test.isNeeded
			})
			f.finish(copying)
			f.wantOn("db", "a")

			result.Err = test.problem
			report := f.volume().Reports["b"]
			report.Checkpoints = []cluster.CheckpointReport{result}
			f.report(f.volume(), "b", report)
			f.finish(copying, last)

			v := f.volume()
			got := fmt.Sprint(v.Home, " ", len(v.Checkpoints), v.LastMove.LostCheckpoints, v.LastMove.Err != "")
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestEarlyDeletionIsRememberedUntilTheExpiry(t *testing.T) {
	f := newDatabase(t)
	f.Put(&cluster.Config{Config: swarm.Config{ID: "1"}})
	f.Put(&cluster.Stack{ID: "shop"})

	reclaimed := cluster.CheckpointReport{ID: "1:1", Err: "no room"}
	f.report(f.volume(), "a", cluster.VolumeReport{Checkpoints: []cluster.CheckpointReport{reclaimed}})
	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
		v.Checkpoints = []cluster.Checkpoint{f.parseCheckpoint("1:2-left"), f.parseCheckpoint("1:1")}
		v.Checkpoints[0].Stack, v.Checkpoints[1].Stack = "shop", "shop"
	})

	for _, want := range []string{"[its node has left the swarm no room]", "[]"} {
		f.run()

		var causes []string
		for _, c := range f.Store.Snapshot().DeletedCheckpoints("shop") {
			causes = append(causes, c.Cause)
		}
		if got := fmt.Sprint(causes); got != want {
			t.Errorf("got the causes %s, want %s", got, want)
		}

		f.Now = f.Now.Add(24 * time.Hour)
	}
}

func (f fixture) parseCheckpoint(id string) cluster.Checkpoint {
	revision, rest, _ := strings.Cut(id, ":")
	hours, special, _ := strings.Cut(rest, "-")
	age, err := time.ParseDuration(hours + "h")
	if err != nil {
		f.Fatal(err)
	}

	c := cluster.Checkpoint{
		ID:           id,
		Node:         "a",
		RevisionID:   revision,
		HasMigration: special != "image",
		IsTaken:      special != "unfinished",
		IsDefault:    special == "default",
		AskedAt:      f.Now.Add(-age),
		Keep:         24 * time.Hour,
	}
	switch special {
	case "elsewhere":
		c.Node = "b"
	case "left":
		c.Node = "gone"
	case "settings":
		c.IsForSettings, c.HasMigration = true, false
	}
	return c
}
