package keeper

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// startNewTask asks for a start copy of the volume db while an old task writes "last", and starts a task that writes
// "damaged". It returns the node's report of the copy.
func (s *testSwarm) startNewTask(stopsOld bool) cluster.CheckpointReport {
	must(s.t, s.a.run("old", "db"))
	s.addCheckpoint(cluster.Checkpoint{ID: "c1"})
	s.update(func(v *cluster.Volume) {
		v.Checkpoints = append(slices.Clone(v.Checkpoints), cluster.Checkpoint{ID: "start", Node: "a", BeforeStartOf: "web"})
	})

	s.a.write("db", "last")
	if stopsOld {
		must(s.t, s.a.Stop(s.t.Context(), "old", engine.StopOptions{}))
	}

	task := &cluster.Task{}
	task.ID, task.ServiceID = "task", "web"
	s.a.keeper.AnnounceStart(s.t.Context(), task, "new")
	must(s.t, s.a.run("new", "db"))
	s.a.write("db", "damaged")
	must(s.t, s.a.Stop(s.t.Context(), "new", engine.StopOptions{}))

	return s.awaitStartCopy(func(r cluster.CheckpointReport) bool { return r.ID != "" })
}

func (s *testSwarm) awaitStartCopy(done func(cluster.CheckpointReport) bool) (result cluster.CheckpointReport) {
	s.a.waitReport("the start copy is reported", func(r report) bool {
		result = r.Checkpoint("start")
		return done(result)
	})
	return result
}

// newPatientSwarm returns a swarm in which a busy machine cannot make a start copy late.
func newPatientSwarm(t *testing.T) *testSwarm {
	s := newSwarm(t)
	s.a.keeper.maxStartDelay = time.Minute
	return s
}

func TestStartCopyHasTheOldTasksLastWrite(t *testing.T) {
	s := newPatientSwarm(t)
	if got := s.startNewTask(true); !got.IsComplete() || got.Task != "task" {
		t.Fatalf("got %+v, want a complete copy from before the task", got)
	}

	s.restoreOn(s.a, cluster.VolumeMove{ID: "start", Source: cluster.SourceCheckpoint, Checkpoint: "start"})
	s.a.wantContent("db", "last")
	s.a.wantContent("db@1", "damaged")

	s.restoreOn(s.a, cluster.VolumeMove{ID: "undo", Source: cluster.SourceCheckpoint, Checkpoint: "c1"})
	s.a.wantContent("db", "1")
}

func TestStartCopyIsGivenUp(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*testSwarm)
		want  string
	}{
		"another container":     {func(s *testSwarm) { must(s.t, s.a.run("plain", "db")) }, "another container"},
		"a copy into the task":  {func(s *testSwarm) { must(s.t, s.a.run("new", "db")) }, "another container"},
		"a restart of the node": {func(s *testSwarm) { s.a.start() }, "restarted"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPatientSwarm(t)
			s.startNewTask(true)
			c.event(s)

			got := s.awaitStartCopy(func(r cluster.CheckpointReport) bool { return r.Err != "" })
			if !strings.Contains(got.Err, c.want) {
				t.Errorf("got %+v, want an error with %q", got, c.want)
			}
		})
	}

	t.Run("the old task still runs", func(t *testing.T) {
		s := newSwarm(t)
		s.a.keeper.maxStartDelay = time.Millisecond
		if got := s.startNewTask(false); got.Err == "" {
			t.Errorf("got %+v, want no copy", got)
		}
	})
}

// rollBackRelease runs a new task, and restores its start copy.
func (s *testSwarm) rollBackRelease(id string) {
	s.update(func(v *cluster.Volume) {
		v.Checkpoints = []cluster.Checkpoint{{ID: id, Node: "a", BeforeStartOf: "web"}}
	})

	task := &cluster.Task{}
	task.ID, task.ServiceID = id, "web"
	s.a.keeper.AnnounceStart(s.t.Context(), task, id)
	s.a.write("db", id)
	s.a.waitReport("the start copy is complete", func(r report) bool { return r.Checkpoint(id).IsComplete() })

	move := cluster.VolumeMove{ID: id, To: "a", Source: cluster.SourceCheckpoint, Step: cluster.StepCopying}
	move.Checkpoint = id
	s.update(func(v *cluster.Volume) { v.Moving = &move })
	s.a.waitReport("the data is fetched", func(r report) bool { return r.Move == id && r.Done == cluster.StepLast })

	s.update(func(v *cluster.Volume) {
		v.Former = append(slices.Clone(v.Former), cluster.FormerHome{Node: "a", Epoch: v.Epoch, IsUnvisited: true})
		v.Epoch, v.Moving, v.Checkpoints = v.Epoch+1, nil, nil
	})
	s.a.waitUsable("db")
}

// waitAside waits until the node reports exactly the named data as set aside.
func (n *testNode) waitAside(names ...string) {
	n.swarm.t.Helper()
	n.waitReport(fmt.Sprint("the node keeps ", names), func(r report) bool {
		return slices.EqualFunc(r.Aside, names, func(a cluster.AsideData, name string) bool { return a.Name == name })
	})
}

func TestDataOfATaskWithoutConnectionsIsKeptOnceAndForADay(t *testing.T) {
	s := newPatientSwarm(t)
	s.rollBackRelease("first")
	s.rollBackRelease("second")

	s.a.waitAside("db@2")

	// The day begins anew with a restart, at a moment that the test cannot see.
	s.a.start()
	waitFor(t, "the data has expired", func() bool {
		s.ahead.Add(int64(keepTime))
		return len(s.a.keeper.aside.list("db")) == 0
	})
}

func TestSetAsideDataThatMayHoldWorkIsNeverDeleted(t *testing.T) {
	for name, setAside := range map[string]func(*testSwarm){
		"only the record calls it unvisited, as in version 0.6.0": func(s *testSwarm) {
			s.rollBackRelease("first")
			aside, err := s.a.keeper.store.Describe("db@1")
			stamp := aside.Stamp
			stamp.IsUnconnected = false
			must(s.t, err, s.a.keeper.store.SetStamp(aside, stamp))
			s.a.start()
		},
		"a user has mounted it": func(s *testSwarm) {
			s.rollBackRelease("first")
			must(s.t, s.a.run("plain", "db@1"), s.a.Stop(s.t.Context(), "plain", engine.StopOptions{}))
		},
		"a disk is mounted in it": func(s *testSwarm) {
			s.rollBackRelease("first")
			_, disk := s.a.mountDisk("db@1/_data/wal")
			s.t.Cleanup(disk.WantIntact)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPatientSwarm(t)
			setAside(s)
			s.rollBackRelease("second")
			s.a.wantContent("db@1", "first")

			s.ahead.Add(int64(keepTime))
			s.a.waitAside("db@1")
		})
	}
}
