package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/test/mounttest"
)

// mountDisk mounts a disk below the node's folder of volumes, as a user who accepts what is on it.
func (n *testNode) mountDisk(below string) (point string, disk mounttest.Disk) {
	point = filepath.Join(n.dir, below)
	disk = mounttest.Mount(n.swarm.t, point)
	must(n.swarm.t, os.RemoveAll(n.dir+"/db/disk.json"))
	return point, disk
}

// wantRefusedMove fails the test unless the node refuses the move in its first step, because of path.
func (n *testNode) wantRefusedMove(path string) {
	n.swarm.t.Helper()

	var got report
	n.waitReport("the move is answered", func(r report) bool {
		got = r
		return r.MoveErr != "" || r.Done != ""
	})
	if !strings.Contains(got.MoveErr, path) || got.Done != "" {
		n.swarm.t.Errorf("got %+v, want a refusal that names %s", got, path)
	}
}

func TestNoRestoreTakesAVolumeOffItsDisk(t *testing.T) {
	for _, below := range []string{"db/_data", "db/_data/wal"} {
		t.Run(below, func(t *testing.T) {
			s := newSwarm(t)
			point, _ := s.a.mountDisk(below)
			s.beginMove(s.a, cluster.SourceEmpty)
			s.a.wantRefusedMove(point)
		})
	}
}

func TestARefusedRestoreSaysToKeepTheDisksFiles(t *testing.T) {
	s := newSwarm(t)
	s.a.mountDisk("db/_data")
	s.beginMove(s.a, cluster.SourceEmpty)
	s.a.wantRefusedMove("Keep the disk's files")
}

func TestALinkedVolumeIsRestoredOnlyIfItsDiskIsGone(t *testing.T) {
	s := newSwarm(t)
	link, disk := s.a.dir+"/db/_data", s.a.dir+"/disk"
	must(t, os.Rename(link, disk), os.Symlink(disk, link))
	s.a.waitUsable("db")

	s.beginMove(s.a, cluster.SourceEmpty)
	s.a.wantRefusedMove(link)

	must(t, os.RemoveAll(disk))
	s.restoreOn(s.a, cluster.VolumeMove{ID: "again", Source: cluster.SourceEmpty})
}

func TestNoMoveDisplacesTheTargetsDisk(t *testing.T) {
	s := newSwarm(t)
	s.b.write("db", "prepared")
	point, _ := s.b.mountDisk("db/_data")

	s.beginMove(s.b, cluster.SourceHome)
	s.b.wantRefusedMove(point)
}

func TestAVolumeOnItsOwnDiskGetsNoStartCopy(t *testing.T) {
	s := newPatientSwarm(t)
	point, _ := s.a.mountDisk("db/_data")
	s.a.waitUsable("db")

	if got := s.startNewTask(true); !strings.Contains(got.Err, point) {
		t.Errorf("got %+v, want an error that names %s", got, point)
	}
}

func TestAVolumeLeavesItsOwnDiskIntact(t *testing.T) {
	for _, source := range []cluster.MoveSource{cluster.SourceHome, cluster.SourceCopy} {
		t.Run(string(source), func(t *testing.T) {
			s := newSwarm(t)
			_, disk := s.a.mountDisk("db/_data")
			s.a.waitUsable("db")
			s.copyToB(time.Hour)

			s.move(s.b, source)
			s.b.wantContent("db", "on the disk")
			s.a.waitReport("the old data is set aside", func(r report) bool { return len(r.Aside) == 1 })

			s.move(s.a, cluster.SourceHome)
			s.a.wantContent("db@1", "on the disk")
			disk.WantIntact()
		})
	}
}

func TestHandedOverDataWithAMountIsNotReused(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.a.waitReport("the old data is set aside", func(r report) bool { return len(r.Aside) == 1 })
	_, disk := s.a.mountDisk("db@1/_data/wal")

	s.move(s.a, cluster.SourceHome)
	disk.WantIntact()
}

func TestAStaleVolumeThatCannotBeRenamedAdmitsNoContainer(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	point, _ := s.a.mountDisk("db")
	must(t, os.Mkdir(point+"/_data", 0o700))
	must(t, s.a.run("plain", "db"))

	s.change(func() { s.a.cut = true })
	s.move(s.b, cluster.SourceCopy)
	s.change(func() { s.a.cut = false })
	waitFor(t, "the stale volume admits no container", func() bool {
		must(t, s.a.Stop(t.Context(), "plain", engine.StopOptions{}))
		return s.a.run("plain", "db") != nil
	})
}

func TestAMoveBackToAVolumeThatCannotBeRenamedIsRefused(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	point, _ := s.a.mountDisk("db")
	must(t, os.Mkdir(point+"/_data", 0o700))
	s.move(s.b, cluster.SourceCopy)

	// The node still reports the earlier epoch, which waitReport would not accept.
	s.beginMove(s.a, cluster.SourceHome)
	waitFor(t, "the move is refused because of "+point, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()

		v := s.records["db"]
		return v.Reports["a"].Move == v.Moving.ID && strings.Contains(v.Reports["a"].MoveErr, point)
	})
}

func TestRemovingACopyErasesNoMountedDisk(t *testing.T) {
	for _, below := range []string{"copy/_data", "checkpoints/c1", "other"} {
		state := volumeState{dir: t.TempDir()}
		disk := mounttest.Mount(t, filepath.Join(state.dir, below))
		if state.removeFiles() == nil {
			t.Errorf("got no error for a mount at %s", below)
		}
		disk.WantIntact()
	}
}
