package volume

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

func TestWhichBackupIsRestored(t *testing.T) {
	zone := time.FixedZone("", 2*60*60)
	made := func(id, volumeID string, epoch uint64, day, hour int) cluster.Backup {
		b := cluster.Backup{ID: id, Volume: "db", VolumeID: volumeID}
		b.At, b.Epoch, b.Incomplete = time.Date(2026, 12, day, hour, 0, 0, 5, zone), epoch, volumeID == ""
		b.Unconfirmed = id == "cut off"
		return b
	}
	all := []cluster.Backup{
		made("a", "own", 1, 17, 2),
		made("b", "own", 1, 17, 23),
		made("c", "own", 2, 18, 0),
		made("cut off", "own", 1, 19, 0),
		made("incomplete", "", 2, 19, 1),
		made("replica", "sibling", 1, 19, 2),
		made("d", "of another swarm", 1, 20, 0),
		made("e", "own", 1, 21, 0), // after swarm restore
	}
	known := []cluster.VolumeStatus{{ID: "own", Name: "db"}, {ID: "sibling", Name: "db"}}

	for at, want := range map[string]string{
		"2026-12-1":           "",
		"2026-12-17 01:59":    "",
		" 2026-12-17  2:00":   "a",
		"2026-12-17 02:00:00": "a",
		"2026-12-17t21:00z":   "b",
		"2026-12-17":          "b",
		"2026-12-19":          "c",
		"2026-12-20":          "cd",
		"":                    "de",
	} {
		end, err := ParseEnd(at, zone)
		got := ""
		for _, b := range latestBackups(all, &known[0], known, end) {
			got += b.ID
		}

		if got != want || err != nil {
			t.Errorf("--at %q: got %q, want %q: %v", at, got, want, err)
		}
	}

	for _, at := range []string{" ", "17.12.2026", "2026-02-30", "2026", "tomorrow", "yesterday 25:00"} {
		if end, err := ParseEnd(at, zone); err == nil {
			t.Errorf("%q was read as %s", at, end)
		}
	}
}

func TestAWrongClockDoesNotChooseTheBackup(t *testing.T) {
	now := time.Date(2026, 12, 20, 0, 0, 0, 0, time.UTC)
	v := &cluster.VolumeStatus{ID: "own", Name: "db"}
	v.Backup.ID, v.Backup.Saved.At = "recorded", now.AddDate(0, 0, -2)

	for name, c := range map[string]struct {
		recorded, other int // days from now
		want            string
	}{
		"an earlier one is dated a year ahead": {-2, 365, "recorded"},
		"the last is dated a year back":        {-365, -3, "recorded"},
		"one was made without a manager":       {-2, -1, "other"},
	} {
		all := []cluster.Backup{
			{ID: "recorded", Volume: "db", VolumeID: "own", At: now.AddDate(0, 0, c.recorded)},
			{ID: "other", Volume: "db", VolumeID: "own", At: now.AddDate(0, 0, c.other)},
		}
		slices.SortFunc(all, func(a, b cluster.Backup) int { return a.At.Compare(b.At) })

		got := latestBackups(withoutMisdated(all, v, now), v, nil, time.Time{})
		if len(got) != 1 || got[0].ID != c.want {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}

func TestOnlyARestoredBackupIsCalledTested(t *testing.T) {
	now := time.Now()
	v := cluster.VolumeStatus{Ref: "db"}
	v.Settings.Backup.Place = "offsite"
	v.Backup = cluster.BackupState{Needs: 629e6, Saved: cluster.BackupOutcome{At: now}}
	v.Backup.Tested.At = now

	var report, table, list strings.Builder
	if err := reportBackup(&report, v.Backup); err != nil {
		t.Fatal(err)
	}
	printBackupStates(&table, []cluster.VolumeStatus{v}, now)
	printBackups(&list, []cluster.Backup{{Size: 4096, Needs: 629e6}})

	for got, want := range map[string]string{
		report.String(): "read, not restored: needs 629MB",
		table.String():  "read, not restored: needs 629MB",
		list.String():   "needs up to 629MB",
	} {
		if !strings.Contains(got, want) || strings.Contains(got, "passed") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestARestoreWaitsForItsSlot(t *testing.T) {
	arrived := time.Unix(1e9, 0)
	task := func(desired, state swarm.TaskState, after time.Duration) swarm.Task {
		return swarm.Task{DesiredState: desired, Status: swarm.TaskStatus{State: state, Timestamp: arrived.Add(after)}}
	}
	old, oldFailure := task("shutdown", "running", -time.Hour), task("shutdown", "failed", -time.Hour)
	failure, starting := task("shutdown", "failed", time.Second), task("running", "starting", time.Second)
	failure.Status.Err = "exit 1"

	for name, c := range map[string]struct {
		tasks   []swarm.Task
		reason  string
		failing bool
	}{
		"scaled to 0":       {nil, "", false},
		"not healthy yet":   {[]swarm.Task{old, starting}, "0 of 1 tasks run", false},
		"failed before":     {[]swarm.Task{oldFailure, oldFailure, oldFailure, starting}, "0 of 1 tasks run", false},
		"fails with it":     {[]swarm.Task{failure, failure, failure, starting}, "its tasks keep exiting: exit 1", true},
		"runs at a 2nd try": {[]swarm.Task{failure, task("running", "running", time.Minute)}, "", false},
	} {
		slot := status.FromAPI(swarm.Service{}, c.tasks).Slot(0)
		if reason, failing := judgeSlot(slot, arrived, arrived.Add(time.Hour)); reason != c.reason || failing != c.failing {
			t.Errorf("%s: got %q, %v; want %q, %v", name, reason, failing, c.reason, c.failing)
		}
	}
}

func TestARestoreNamesTheOtherLostVolume(t *testing.T) {
	lost := []cluster.VolumeProblem{{Kind: cluster.VolumeLost, Text: "volume data is lost"}}
	all := []cluster.VolumeStatus{{ID: "data", UsedBy: []string{"db.1"}, Problems: lost}}
	for slot, waits := range map[string]bool{"db.1": true, "web.1": false} {
		if err := checkNoOtherLost(&cluster.VolumeStatus{UsedBy: []string{slot}}, all); (err != nil) != waits {
			t.Errorf("%s: got %v, want an error: %v", slot, err, waits)
		}
	}
}

func TestParseEndOfYesterday(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is 2000-01-01
		got, err := ParseEnd("Yesterday 18:00", time.UTC)
		if want := time.Date(1999, 12, 31, 18, 1, 0, 0, time.UTC); err != nil || !got.Equal(want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}

func TestATimeInTheFutureGetsAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is midnight
		for at, want := range map[string]bool{"": false, "today 0:00": false, "today 18:00": true} {
			var warning strings.Builder
			end, err := ParseEnd(at, time.UTC)
			WarnIfAhead(&warning, end)
			if got := warning.Len() > 0; err != nil || got != want {
				t.Errorf("--at %q: got %q and the error %v, want a warning: %t", at, warning.String(), err, want)
			}
		}
	})
}

func TestAJobIsNotSaidToRunAgain(t *testing.T) {
	var server, job, once swarm.Service
	job.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
	once.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}

	for name, c := range map[string]struct {
		service swarm.Service
		state   swarm.TaskState
		want    bool
	}{
		"a job":                    {job, swarm.TaskStateComplete, true},
		"a finished service":       {once, swarm.TaskStateComplete, true},
		"an unfinished service":    {once, swarm.TaskStateStarting, false},
		"a server that has exited": {server, swarm.TaskStateComplete, false},
	} {
		tasks := []swarm.Task{{Status: swarm.TaskStatus{State: c.state}}}
		if got := staysIdle(status.FromAPI(c.service, tasks)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
