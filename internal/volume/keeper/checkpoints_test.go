package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/test/need"
)

// askForCheckpoint lists the checkpoint c1 in all records, and returns what node a reports of it for the volume db.
func (s *testSwarm) askForCheckpoint(isTaken bool) (result cluster.CheckpointReport) {
	s.update(func(v *cluster.Volume) {
		v.Checkpoints = []cluster.Checkpoint{{ID: "c1", Node: "a", IsTaken: isTaken, Freeze: time.Minute}}
	})
	s.a.waitReport("the checkpoint is reported", func(r report) bool { return len(r.Checkpoints) > 0 })

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records["db"].CheckpointReport("c1")
}

// restoreOn takes the volume db through a restore on its home.
func (s *testSwarm) restoreOn(n *testNode, move cluster.VolumeMove) {
	move.To, move.Step = n.cfg.NodeID, cluster.StepCopying
	s.update(func(v *cluster.Volume) { v.Moving = &move })
	n.waitReport("the data is fetched", func(r report) bool { return r.Move == move.ID && r.Done == cluster.StepLast })
	s.commit(n)
}

func TestCheckpointOutlastsMissedFreezesAndRestores(t *testing.T) {
	s := newSwarm(t)

	var freezes atomic.Int32
	s.a.onFreeze.Store(new(func([]string) error {
		switch freezes.Add(1) {
		case 1:
			return context.DeadlineExceeded
		case 2:
			return errors.New("the container has just ended")
		}

		s.a.write("db", "good")
		return nil
	}))
	if got := s.askForCheckpoint(false); !got.IsComplete() {
		t.Fatalf("got %+v, want a complete checkpoint", got)
	}

	for _, move := range []string{"first", "second"} {
		s.a.write("db", "damaged")
		s.restoreOn(s.a, cluster.VolumeMove{ID: move, Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
		s.a.wantContent("db", "good")
	}
	s.a.wantContent("db@1", "damaged")
	s.a.waitReport("the old data is measured", func(r report) bool { return hasAside(r) && r.Aside[0].Size > 0 })

	s.restoreOn(s.a, cluster.VolumeMove{ID: "third", Source: cluster.SourceEmpty})
	local, err := s.a.store.Describe("db")
	must(t, err)
	if files, err := os.ReadDir(local.Dir); err != nil || len(files) > 0 {
		t.Errorf("got the files %v and the error %v, want an empty volume", files, err)
	}

	s.update(func(v *cluster.Volume) { v.Checkpoints = nil })
	s.a.waitReport("the checkpoint is deleted", func(r report) bool { return len(r.Checkpoints) == 0 })
	if left, _ := filepath.Glob(filepath.Join(s.a.store.CopiesDir(), "*", "checkpoints", "*")); len(left) > 0 {
		t.Errorf("got %q, want no checkpoint on the disk", left)
	}
}

func TestCheckpointNeedsRoom(t *testing.T) {
	s := newSwarm(t)
	s.a.cfg.FullPercent = -1
	s.a.start()

	got := s.askForCheckpoint(false)
	if !strings.Contains(got.Err, "no room") || !strings.Contains(got.Err, " free ") {
		t.Errorf("got %+v, want a lack of room, and what to free", got)
	}
}

// The migration has run by then, so a second copy would pass for the data from before it.
func TestLostCheckpointIsNotTakenAgain(t *testing.T) {
	if got := newSwarm(t).askForCheckpoint(true); !strings.Contains(got.Err, "no longer") {
		t.Errorf("got %+v, want the checkpoint reported as gone", got)
	}
}

// addCheckpoint has node a take another checkpoint of db, and returns its report.
func (s *testSwarm) addCheckpoint(c cluster.Checkpoint) (result cluster.CheckpointReport) {
	c.Node, c.Freeze, c.AskedAt = "a", time.Minute, time.Now()
	s.update(func(v *cluster.Volume) { v.Checkpoints = append(slices.Clone(v.Checkpoints), c) })
	s.a.waitReport("the checkpoint is reported", func(r report) bool {
		result = r.Checkpoint(c.ID)
		return result.ID != ""
	})

	s.update(func(v *cluster.Volume) {
		v.Checkpoints = slices.Clone(v.Checkpoints)
		v.Checkpoints[len(v.Checkpoints)-1].IsTaken = true
	})
	return result
}

// takeTwoCheckpoints takes c1 and c2, between which one of two files changes.
func (s *testSwarm) takeTwoCheckpoints(isDefault bool) {
	local, err := s.a.store.Describe("db")
	must(s.t, err)
	must(s.t, os.WriteFile(filepath.Join(local.Dir, "upload"), []byte("unchanged"), 0o600))

	for _, id := range []string{"c1", "c2"} {
		s.a.write("db", "before "+id)
		if got := s.addCheckpoint(cluster.Checkpoint{ID: id, IsDefault: isDefault}); !got.IsComplete() {
			s.t.Fatalf("got %+v, want a complete checkpoint", got)
		}
	}
}

func (n *testNode) wantSharedUpload() {
	n.swarm.t.Helper()
	paths, _ := filepath.Glob(filepath.Join(n.store.CopiesDir(), "*", "checkpoints", "*", "copy", "*", "upload"))
	if len(paths) != 2 {
		n.swarm.t.Fatalf("got the files %q, want one in each checkpoint", paths)
	}

	first, firstErr := os.Stat(paths[0])
	second, secondErr := os.Stat(paths[1])
	must(n.swarm.t, firstErr, secondErr)
	if !os.SameFile(first, second) {
		n.swarm.t.Errorf("%s and %s are two files, want one", paths[0], paths[1])
	}
}

func TestCheckpointsShareFilesAndMoveAlong(t *testing.T) {
	s := newSwarm(t)
	s.takeTwoCheckpoints(false)
	s.a.wantSharedUpload()
	s.a.write("db", "damaged")

	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("both checkpoints are fetched", func(r report) bool {
		return r.Checkpoint("c1").IsComplete() && r.Checkpoint("c2").IsComplete()
	})
	s.lastStep(s.b)
	s.update(func(v *cluster.Volume) {
		v.Checkpoints = slices.Clone(v.Checkpoints)
		v.Checkpoints[0].Node, v.Checkpoints[1].Node = "b", "b"
	})
	s.commit(s.b)
	s.b.wantSharedUpload()

	s.restoreOn(s.b, cluster.VolumeMove{ID: "back", Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
	s.b.wantContent("db", "before c1")

	s.restoreOn(s.b, cluster.VolumeMove{ID: "undo", Source: cluster.SourceAside, AsideEpoch: 2})
	s.b.wantContent("db", "damaged")
}

func TestReclaimTakesTheOldestDefaultCheckpoint(t *testing.T) {
	s := newSwarm(t)
	s.addCheckpoint(cluster.Checkpoint{ID: "labelled"})
	s.takeTwoCheckpoints(true)

	k := s.a.keeper
	waitFor(t, "both are taken", func() bool { return len(k.listDefaultCheckpoints()) == 2 })
	k.ReclaimCheckpoints(func() bool { return len(k.listDefaultCheckpoints()) == 1 })
	s.a.waitReport("only c1 is gone", func(r report) bool {
		isReclaimed := strings.Contains(r.Checkpoint("c1").Err, "to free disk space")
		return isReclaimed && r.Checkpoint("c2").IsComplete() && r.Checkpoint("labelled").IsComplete()
	})

	s.a.write("db", "damaged")
	s.restoreOn(s.a, cluster.VolumeMove{ID: "back", Source: cluster.SourceCheckpoint, Checkpoint: "c2"})
	s.a.wantContent("db", "before c2")
}

func TestDefaultCheckpointPausesOnlyOnce(t *testing.T) {
	s := newSwarm(t)

	var freezes atomic.Int32
	s.a.onFreeze.Store(new(func([]string) error {
		freezes.Add(1)
		return context.DeadlineExceeded
	}))

	got := s.addCheckpoint(cluster.Checkpoint{ID: "c1", IsDefault: true})
	if !strings.Contains(got.Err, "would pause the containers") || freezes.Load() != 1 {
		t.Errorf("got %+v after %d freezes, want it given up after one", got, freezes.Load())
	}
}

func TestCheckpointWaitsForACrashingContainer(t *testing.T) {
	s := newSwarm(t)

	var freezes atomic.Int32
	s.a.onFreeze.Store(new(func([]string) error {
		if freezes.Add(1) <= maxFreezeAttempts {
			return errdefs.ErrNotFound.WithMessage("container not created")
		}
		return nil
	}))

	if got := s.addCheckpoint(cluster.Checkpoint{ID: "c1", IsDefault: true}); !got.IsComplete() {
		t.Errorf("got %+v, want a complete checkpoint", got)
	}
}

func TestHopelessDefaultCheckpointIsNotBegun(t *testing.T) {
	s := newSwarm(t)
	s.a.onFreeze.Store(new(func([]string) error { return errors.New("the containers were paused") }))

	c := cluster.Checkpoint{ID: "c1", Node: "a", IsDefault: true}
	c.Freeze = time.Nanosecond
	s.update(func(v *cluster.Volume) { v.Checkpoints = []cluster.Checkpoint{c} })
	s.a.waitReport("the checkpoint is given up", func(r report) bool {
		return strings.Contains(r.Checkpoint("c1").Err, "would pause the containers")
	})
}

// Each checkpoint takes 6 % of the disk, until there would be too little room for going back.
func TestNoCheckpointMakesRoomForAnother(t *testing.T) {
	need.Root(t)
	t.Parallel()
	dir := t.TempDir()
	if err := unix.Mount("disk", dir, "tmpfs", 0, "size=400m"); err != nil {
		need.Missing(t, "cannot mount a disk: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })

	s := newSwarmIn(t, dir)
	s.addVolume("db")
	for i, wantErr := range []string{"", "", "", "too little room"} {
		id := fmt.Sprint(i)
		s.a.write("db", strings.Repeat(id, 24<<20))
		got := s.addCheckpoint(cluster.Checkpoint{ID: id, IsDefault: true})
		if !strings.Contains(got.Err, wantErr) || got.IsComplete() != (wantErr == "") {
			t.Fatalf("checkpoint %d: got %+v, want the error %q", i, got, wantErr)
		}
	}

	s.restoreOn(s.a, cluster.VolumeMove{ID: "back", Source: cluster.SourceCheckpoint, Checkpoint: "0"})
	s.a.wantContent("db", strings.Repeat("0", 24<<20))
}

func TestAFormerHomeRestoresItsCheckpoint(t *testing.T) {
	s := newSwarm(t)
	s.addCheckpoint(cluster.Checkpoint{ID: "c1", IsDefault: true})
	s.a.write("db", "later")
	s.copyToB(time.Hour)
	s.move(s.b, cluster.SourceCopy)
	s.a.waitAside("db@1")

	s.restoreOn(s.a, cluster.VolumeMove{ID: "back", Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
	s.a.wantContent("db", "1")
}
