package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/test/mounttest"
	"shoal.dev/shoal/test/need"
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

// wantOwnDisk fails the test unless the volume db is on a disk at path.
func (n *testNode) wantOwnDisk(path string) {
	n.swarm.t.Helper()
	if got, err := n.store.FindOwnDisk("db"); got.Path != path {
		n.swarm.t.Errorf("got the disk %+v and the error %v, want %s", got, err, path)
	}
}

func TestAVolumeIsRestoredOntoItsDisk(t *testing.T) {
	for name, attach := range map[string]func(*testNode) string{
		"mount": func(n *testNode) string {
			point, _ := n.mountDisk("db/_data")
			return point
		},
		"link": func(n *testNode) string {
			link, disk := n.dir+"/db/_data", n.dir+"/disk"
			must(n.swarm.t, os.Rename(link, disk), os.Symlink(disk, link))
			return link
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			path := attach(s.a)
			s.a.waitUsable("db")
			for _, id := range []string{"c1", "c2"} {
				s.a.write("db", "before "+id)
				s.addCheckpoint(cluster.Checkpoint{ID: id})
			}
			s.a.write("db", "today")
			must(t, os.WriteFile(path+"/new", nil, 0o600))

			s.restoreOn(s.a, cluster.VolumeMove{ID: "one", Source: cluster.SourceCheckpoint, Checkpoint: "c2"})
			s.restoreOn(s.a, cluster.VolumeMove{ID: "two", Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
			s.a.wantContent("db", "before c1")
			if _, err := os.Stat(path + "/new"); err == nil {
				t.Error("a file from after the checkpoint has stayed")
			}

			s.restoreOn(s.a, cluster.VolumeMove{ID: "forward", Source: cluster.SourceAside, AsideEpoch: 2})
			s.a.wantContent("db", "before c2")
			s.a.wantContent("db@1", "today")
			s.a.wantOwnDisk(path)
			s.a.waitAside("db@1", "db@2", "db@3")

			for _, temporary := range []string{asideDirName, copyDirName} {
				if _, err := os.Stat(filepath.Join(s.a.store.CopiesDir(), "db", temporary)); err == nil {
					t.Errorf("the folder %s has stayed", temporary)
				}
			}
		})
	}
}

// Each case leaves on the node what a power cut after the commit could leave.
func TestARestoreOntoADiskSurvivesACrash(t *testing.T) {
	markSaved := func(n *testNode) {
		local, describeErr := n.store.Describe("db")
		state := newVolumeState(n.keeper, n.keeper.latestRecords()["db"])
		must(n.swarm.t, describeErr, state.openCopy())

		home := volumeHome{keeper: n.keeper, state: state}
		must(n.swarm.t, home.setOwnDiskAside(n.swarm.t.Context(), local))
	}

	for name, crash := range map[string]func(n *testNode, link string){
		"before the files are set aside": func(*testNode, string) {},
		"while the disk is written": func(n *testNode, link string) {
			markSaved(n)
			must(n.swarm.t, os.WriteFile(link+"/f", []byte("half"), 0o600))
		},
		"and the disk is late": func(n *testNode, link string) {
			t := n.swarm.t
			must(t, os.Rename(link, link+".away"), os.Mkdir(link, 0o700))
			n.swarm.update(commitRestore)
			n.start()
			n.waitReport("the volume has vanished", func(r report) bool { return r.Vanished })

			n.stop()
			must(t, os.Remove(link), os.Rename(link+".away", link))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			link, disk := s.a.dir+"/db/_data", s.a.dir+"/disk"
			must(t, os.Rename(link, disk), os.Symlink(disk, link))
			s.addCheckpoint(cluster.Checkpoint{ID: "c1"})

			move := cluster.VolumeMove{ID: "m", To: "a", Source: cluster.SourceCheckpoint, Checkpoint: "c1"}
			move.Step = cluster.StepCopying
			s.update(func(v *cluster.Volume) { v.Moving = &move })
			s.a.waitReport("the data is fetched", func(r report) bool { return r.Done == cluster.StepLast })
			s.a.write("db", "the last write")

			s.a.stop()
			crash(s.a, link)
			s.update(commitRestore)
			s.a.start()

			s.a.waitUsable("db")
			s.a.wantContent("db", "1")
			s.a.wantContent("db@1", "the last write")
			s.a.waitAside("db@1")
			s.a.wantOwnDisk(link)
		})
	}
}

func commitRestore(v *cluster.Volume) {
	v.Former, v.Moving, v.Epoch = []cluster.FormerHome{{Node: "a", Epoch: 1}}, nil, 2
}

func TestARestoreFillsADiskThatHasRoomForOnlyOneVersion(t *testing.T) {
	need.Root(t)
	s := newSwarm(t)
	point := s.a.dir + "/db/_data"
	if err := unix.Mount("disk", point, "tmpfs", 0, "size=1m"); err != nil {
		need.Missing(t, "cannot mount a disk: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(point, unix.MNT_DETACH)) })
	must(t, os.RemoveAll(s.a.dir+"/db/disk.json"))

	// Whichever file a pass writes first, one of the restores lets it grow before the other has shrunk.
	large := strings.Repeat("x", 700<<10)
	s.a.write("db", large)
	must(t, os.WriteFile(point+"/g", nil, 0o600))
	s.addCheckpoint(cluster.Checkpoint{ID: "c1"})
	s.a.write("db", "")
	must(t, os.WriteFile(point+"/g", []byte(large), 0o600))

	s.restoreOn(s.a, cluster.VolumeMove{ID: "back", Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
	s.a.wantContent("db", large)
	s.restoreOn(s.a, cluster.VolumeMove{ID: "undo", Source: cluster.SourceAside, AsideEpoch: 1})
	s.a.wantContent("db", "")

	must(t, os.WriteFile(s.a.dir+"/db@1/_data/f", []byte(large), 0o600))
	s.update(func(v *cluster.Volume) {
		v.Moving = &cluster.VolumeMove{ID: "both", To: "a", Source: cluster.SourceAside, AsideEpoch: 1}
		v.Moving.Step = cluster.StepCopying
	})
	s.a.wantRefusedMove(point + " holds only")
}

func TestAVolumeWithAMountInsideIsNotRestored(t *testing.T) {
	s := newSwarm(t)
	point, disk := s.a.mountDisk("db/_data/wal")
	s.beginMove(s.a, cluster.SourceEmpty)
	s.a.wantRefusedMove(point)
	disk.WantIntact()
}

func TestALinkToADeadDiskDoesNotBlockARestore(t *testing.T) {
	s := newSwarm(t)
	must(t, os.RemoveAll(s.a.dir+"/db/_data"), os.Symlink(s.a.dir+"/dead", s.a.dir+"/db/_data"))

	s.restoreOn(s.a, cluster.VolumeMove{ID: "again", Source: cluster.SourceEmpty})
	s.a.wantOwnDisk("")
}

func TestTheTargetsDiskIsUsedOnlyIfItIsEmpty(t *testing.T) {
	for _, source := range []cluster.MoveSource{cluster.SourceHome, cluster.SourceCopy} {
		for _, below := range []string{"db", "db/_data"} {
			t.Run(string(source)+" "+below, func(t *testing.T) {
				s := newSwarm(t)
				s.copyToB(time.Hour)
				point, _ := s.b.mountDisk(below)
				file := s.b.dir + "/db/_data/f"
				must(t, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte("other"), 0o600))
				s.b.waitReport("the disk is in the way", func(r report) bool { return r.IsObstructed })

				s.beginMove(s.b, source)
				s.b.wantRefusedMove(point)
				s.b.wantContent("db", "other")

				must(t, os.Remove(file))
				s.move(s.b, source)
				s.b.wantContent("db", "1")
				s.b.wantOwnDisk(point)
			})
		}
	}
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
		if new(Keeper).deleteVersion(state.describeLeftovers(true), tidyingUp) == nil {
			t.Errorf("got no error for a mount at %s", below)
		}
		disk.WantIntact()
	}
}
