//go:build known_faults

// These tests assert what the product should do and does not yet. Move each to the other tests once it passes.

package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
)

// The dump fails and leaves a broken file. The user runs `stack rm`, after which the home skips the command and saves
// that file as a good backup.
func TestAFailedDumpIsNotBackedUpAfterStackRm(t *testing.T) {
	p := newPlace(t)
	must(t, p.a.run("pg", "db"))
	p.wantBackup(p.backUp(cluster.BackupSettings{Before: "dump"}), "dump of pg")

	p.exitCode.Store(1)
	if s := p.backUp(cluster.BackupSettings{Before: "dump"}); s.Saved.Err == "" {
		t.Fatalf("the dump did not fail: %+v", s)
	}
	p.a.write("db", "TRUNCATED") // what the failed command has left

	must(t, p.a.Stop(t.Context(), "pg", engine.StopOptions{}))
	var v protocol.Volume
	p.change(func() {
		p.a.cut = true // the fixture always sets InUse
		v = protocol.Volume{Volume: *p.records["db"].Clone().(*cluster.Volume), HomeAddr: "a"}
		v.Place.Name = "offsite"
	})

	// The home tries again unasked, too. A request only gives the test an answer to wait for.
	v.BackupRequests.Count++
	p.a.keeper.Assign([]protocol.Volume{v})

	var s cluster.BackupState
	p.a.waitReport("the home has tried", func(r report) bool {
		s = r.Backup
		return s.Answered == v.BackupRequests.Count
	})
	if got, _ := os.ReadFile(p.dir + "/" + s.ID + "/f"); string(got) != "dump of pg" {
		t.Errorf("the newest backup, %s, holds %q, want the last good dump; errors: %q",
			s.ID, got, s.Saved.Err+s.Tested.Err)
	}
}

// The new home is up, but has lost its disk. The old home deletes its data after a day unless LostAt is set, which the
// planner does only for a node that is down.
func TestHandedOverDataOutlastsALostDisk(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.a.waitReport("the old data is aside", hasAside)
	s.b.waitReport("the volume is reported", func(report) bool { return true })

	s.b.dir = t.TempDir()
	s.b.start()
	s.b.waitReport("it has vanished", func(r report) bool { return r.Vanished })

	s.ahead.Store(int64(keepTime + time.Minute))
	s.a.start() // it is ready only after it has looked at its old data
	s.a.waitUsable("db")
	s.a.wantContent("db@1", "1")
}

// _data is the mount point of a disk of its own, which is absent after a reboot. The home takes the empty directory
// for the data.
func TestAnUnmountedDataDirDoesNotEmptyTheCopy(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Second)
	s.b.wantContent("_copies/db/copy", "1")

	s.a.stop()
	data := filepath.Join(s.a.dir, "db/_data")
	must(t, os.Rename(data, filepath.Join(s.a.dir, "the-disk")), os.Mkdir(data, 0o755))
	rebooted := time.Now()
	s.a.start()

	s.b.waitReport("the home misses its data, or the copy is renewed", func(r report) bool {
		return s.records["db"].HomeReport().Missing || r.CopiedAt.After(rebooted)
	})
	t.Logf("may a task start? %v", s.a.keeper.checkUsable([]string{"db"}) == nil)
	s.b.wantContent("_copies/db/copy", "1")
}

// The directory of the whole volume is such a mount point. The home concludes from its notes that a user has removed
// the volume.
func TestAnUnmountedVolumeDirCountsAsVanished(t *testing.T) {
	s := newSwarm(t)
	s.a.waitReport("the volume is reported", func(report) bool { return true })

	s.a.stop()
	dir := filepath.Join(s.a.dir, "db")
	must(t, os.Rename(dir, filepath.Join(s.a.dir, "_the-disk")), os.Mkdir(dir, 0o755))
	must(t, os.Remove(filepath.Join(s.a.dir, "_the-disk/volume.json")))
	s.a.start()

	var got report
	s.a.waitReport("it is missing", func(r report) bool { got = r; return r.Missing })
	if !got.Vanished {
		t.Error("reported as removed by a user: the planner deletes the record, and tasks start empty")
	}
}

// A backup that has no room for its copy names --live as a way out. One whose freeze is too short should too.
func TestABackupWhoseFreezeIsTooShortNamesLive(t *testing.T) {
	p := newPlace(t)
	p.a.readTime.Store(int64(time.Minute))
	if got := p.backUp(cluster.BackupSettings{}).Saved.Err; !strings.Contains(got, "--live") {
		t.Errorf("got %q, want it to name --live", got)
	}
}
