package keeper

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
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

// restoreAtHome takes the volume db through a restore on node a.
func (s *testSwarm) restoreAtHome(id string, source cluster.MoveSource) {
	s.update(func(v *cluster.Volume) {
		v.Moving = &cluster.VolumeMove{ID: id, To: "a", Source: source, Step: cluster.StepCopying, Checkpoint: "c1"}
	})
	s.a.waitReport("the data is fetched", func(r report) bool { return r.Move == id && r.Done == cluster.StepLast })
	s.commit(s.a)
	s.a.waitUsable("db")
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
		s.restoreAtHome(move, cluster.SourceCheckpoint)
		s.a.wantContent("db", "good")
	}
	s.a.wantContent("db@1", "damaged")
	s.a.waitReport("the old data is measured", func(r report) bool { return hasAside(r) && r.Aside[0].Size > 0 })

	s.restoreAtHome("third", cluster.SourceEmpty)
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
