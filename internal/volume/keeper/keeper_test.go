package keeper

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

func hasAside(r report) bool { return len(r.Aside) > 0 }
func caughtUp(r report) bool { return r.Done != "" }

// writeForgotten leaves a volume whose record a user has deleted.
func (n *testNode) writeForgotten(name, content string) {
	n.write(name, content)
	v, _ := n.store.Describe(name)
	must(n.swarm.t, n.store.SetStamp(v, volume.Stamp{ID: "forgotten"}))
}

func TestMoveThereAndBack(t *testing.T) {
	s := newSwarm(t)
	s.b.writeForgotten("db", "unrelated")
	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("b has caught up", caughtUp)
	s.a.write("db", "2")
	s.lastStep(s.b)
	s.commit(s.b)

	s.b.wantContent("db", "2")
	s.b.wantContent("db@0", "unrelated")
	if v, _ := s.b.store.Describe("db"); v.Labels["from"] != "a" {
		t.Errorf("the labels are %v", v.Labels)
	}

	s.a.waitReport("the old data is aside", hasAside)
	s.a.wantContent("db@1", "2")

	s.b.write("db", "3")
	s.move(s.a, cluster.SourceHome)
	s.a.wantContent("db", "3")
}

func TestRestartsAtEveryStep(t *testing.T) {
	s := newSwarm(t)
	s.beginMove(s.b, cluster.SourceHome)
	s.a.start()
	s.b.waitReport("b has caught up", caughtUp)
	s.b.start()
	s.a.write("db", "2")
	s.lastStep(s.b)

	s.change(func() { s.a.cut = true })
	s.a.start()
	if err := s.a.run("plain", "db"); !errdefs.IsUnavailable(err) {
		t.Errorf("a container started after the last pass: %v", err)
	}

	s.b.start()
	s.commit(s.b)
	s.b.start()
	s.b.waitUsable("db")
	s.b.wantContent("db", "2")
}

func TestDataLeavesAFullDisk(t *testing.T) {
	s := newEmptySwarm(t)
	disk := t.TempDir()
	if err := unix.Mount("none", disk, "tmpfs", 0, "size=4m"); err != nil {
		t.Skip("cannot mount a small disk:", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })

	s.a.dir = disk
	s.a.start()
	s.addVolume("db")
	if err := os.WriteFile(disk+"/db/_data/large", make([]byte, 4<<20), 0o600); !isFull(err) {
		t.Fatalf("the disk is not full: %v", err)
	}

	s.move(s.b, cluster.SourceHome)
	s.b.wantContent("db", "1")
	s.a.waitReport("the old data is aside", hasAside)
}

func TestCanceledMoveIsNotReused(t *testing.T) {
	s := newSwarm(t)
	s.beginMove(s.b, cluster.SourceHome)
	s.lastStep(s.b)
	s.update(func(v *cluster.Volume) { v.Moving = nil })
	s.a.waitUsable("db")

	must(t, s.a.run("task", "db"))
	s.a.write("db", "2")
	must(t, s.a.Stop(t.Context(), "task", engine.StopOptions{}))
	s.move(s.b, cluster.SourceHome)
	s.b.wantContent("db", "2")
}

func TestContainersThatEndAMove(t *testing.T) {
	s := newSwarm(t)
	s.b.writeForgotten("db", "1")
	for _, n := range []*testNode{s.a, s.b} {
		must(t, n.run("plain", "db"))
		s.beginMove(s.b, cluster.SourceHome)
		n.waitReport("the container is named", func(r report) bool { return strings.Contains(r.MoveErr, "plain") })
		must(t, n.Stop(t.Context(), "plain", engine.StopOptions{}))
	}
}

func TestAMissingImageEndsAMoveBeforeTasksStop(t *testing.T) {
	s := newSwarm(t)
	s.change(func() { s.images = []protocol.Image{{Ref: "built-on-a"}} })
	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("it is named", func(r report) bool {
		return strings.Contains(r.MoveErr, "built-on-a") && r.Done == ""
	})
}

func TestHomeChecksRequests(t *testing.T) {
	s := newSwarm(t)
	s.b.stop()
	check := func(pullerID string, req request, want bool) {
		t.Helper()
		waitFor(t, "the home is ready", func() bool {
			_, err := s.a.keeper.currentAssignment("db")
			return err == nil
		})
		a, _ := s.a.keeper.currentAssignment("db")
		if _, err := a.home.checkRequest(t.Context(), pullerID, req); (err == nil) != want {
			t.Errorf("%+v from %s: %v", req, pullerID, err)
		}
	}

	live, last := request{Kind: kindLive, Epoch: 1}, request{Kind: kindLast, Epoch: 1, Move: "m"}
	check("b", live, false)

	must(t, s.a.run("task", "db"))
	s.beginMove(s.b, cluster.SourceHome)
	s.update(func(v *cluster.Volume) { v.Moving.ID = "m" })
	check("b", live, true)
	check("c", live, false)
	check("b", request{Kind: kindLive, Epoch: 2}, false)

	s.update(func(v *cluster.Volume) { v.Moving.Step = cluster.StepLast })
	check("b", last, false)
	must(t, s.a.Stop(t.Context(), "task", engine.StopOptions{}))
	check("b", last, true)
	check("b", request{Kind: kindLast, Epoch: 1, Move: "earlier"}, false)

	s.update(func(v *cluster.Volume) { v.Moving.Step = cluster.StepStopping })
	check("b", last, false)
}

func TestBothEndsCheckTheNode(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	dial := func(from *testNode, expect, want string) {
		cfg := link.DialConfig{Identity: from.cfg.Identity, Dial: from.cfg.Dial, Log: from.cfg.Log}
		if _, err := link.DialNode(t.Context(), "a", expect, cfg); !strings.Contains(errorText(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	dial(s.b, "c", "node a has answered instead")
	dial(s.a, "a", "no volume or image of this node is copied to node a")
}

func TestALinkEndsWithItsNodesPart(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	cfg := link.DialConfig{Identity: s.b.cfg.Identity, Dial: s.b.cfg.Dial, Log: s.b.cfg.Log}
	l, err := link.DialNode(t.Context(), "a", "a", cfg)
	must(t, err)
	defer l.Close()

	s.update(func(v *cluster.Volume) { v.CopyOn = []string{"c"} })
	select {
	case <-l.Done():
	case <-time.After(time.Minute):
		t.Error("the link stays open")
	}
}

func TestHomeLostInAMoveLeavesTheCopy(t *testing.T) {
	s := newSwarm(t)
	must(t, s.a.run("task", "db"))
	s.copyToB(time.Hour)
	s.a.write("db", "2")
	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("b has caught up", caughtUp)

	s.change(func() { s.a.cut = true })
	s.move(s.b, cluster.SourceCopy)
	s.b.wantContent("db", "1")

	s.change(func() { s.a.cut = false })
	s.a.waitReport("the old data is aside", hasAside)
	if _, running := s.a.running.Load("task"); running {
		t.Error("the old task still runs")
	}

	// Neither time, nor a need for a copy, nor a prune takes data that has diverged.
	s.ahead.Store(int64(2 * keepTime))
	s.update(func(v *cluster.Volume) { v.CopyOn = []string{"a"} })
	s.a.waitReport("a has a copy", func(r report) bool { return r.CopyEpoch == 2 })
	for _, n := range []*testNode{s.a, s.b} {
		_, err := n.store.Prune(t.Context(), map[string][]string{"all": {"true"}})
		must(t, err)
	}

	s.a.wantContent("db@1", "2")
	s.b.wantContent("db", "1")
}

func TestRecoveryFromHandedOverData(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.b.stop()

	stopped := time.Unix(1e9, 0)
	s.update(func(v *cluster.Volume) { v.Former[0].StoppedAt = stopped })
	s.beginMove(s.a, cluster.SourceCopy)
	s.a.waitReport("the data has its true age", func(r report) bool { return r.CopiedAt.Equal(stopped) })

	s.lastStep(s.a)
	s.commit(s.a)
	s.a.wantContent("db", "1")
}

func TestHandedOverDataExpires(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.a.waitReport("the old data is aside", hasAside)

	s.ahead.Store(int64(2 * keepTime))
	s.a.waitReport("it is gone", func(r report) bool { return !hasAside(r) })
	s.a.wantContent("db@1", "")
}

func TestVolumesOfOneSlotFreezeTogether(t *testing.T) {
	s := newSwarm(t)
	s.addVolume("wal")
	s.update(func(v *cluster.Volume) { v.Users = []cluster.VolumeUser{{Service: "pg", Slot: 1}} })
	s.a.onFreeze.Store(new(func(names []string) error {
		if len(names) != 2 {
			t.Errorf("%v was frozen alone", names)
		}

		s.a.write("db", "frozen")
		s.a.write("wal", "frozen")
		return nil
	}))

	s.copyToB(time.Hour)
	s.b.wantContent("_copies/db/copy", "frozen")
	s.b.wantContent("_copies/wal/copy", "frozen")
}

func TestHalfALastStepChangesNoCopy(t *testing.T) {
	s := newSwarm(t)
	s.addVolume("wal")
	must(t, s.a.run("task", "wal")) // the home refuses the last pass of this one
	s.copyToB(time.Hour)
	s.a.write("db", "2")

	s.beginMove(s.b, cluster.SourceHome)
	s.update(func(v *cluster.Volume) { v.Moving.Step = cluster.StepLast })
	waitFor(t, "the last step has failed", func() bool {
		a, err := s.b.keeper.currentAssignment("db")
		return err == nil &&
			strings.Contains(errorText(a.target.tryStep(a.lifetime, *a.orders.Moving)), "still uses volume wal")
	})

	s.move(s.b, cluster.SourceCopy)
	s.b.wantContent("db", "1")
}

func TestFailedFreezeKeepsTheCopyBefore(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	s.a.onFreeze.Store(new(func([]string) error { return context.DeadlineExceeded }))
	s.a.write("db", "2")

	s.copyToB(time.Millisecond)
	s.b.waitReport("the cause is reported", func(r report) bool { return strings.Contains(r.CopyErr, "XFS") })
	s.move(s.b, cluster.SourceCopy)
	s.b.wantContent("db", "1")
}

func TestALongerFreeze(t *testing.T) {
	s := newSwarm(t)
	s.a.readTime.Store(int64(5 * time.Second))
	s.update(func(v *cluster.Volume) { v.CopyOn = []string{"b"} })
	s.b.waitReport("the way out is named", func(r report) bool { return strings.Contains(r.CopyErr, "--freeze") })

	s.update(func(v *cluster.Volume) { v.Settings.Freeze = 10 * time.Second })
	s.b.waitReport("there is a copy", func(r report) bool { return r.CopyEpoch == 1 && r.CopyErr == "" })
}

func TestVolumeCreatedAnewIsNotTheData(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	waitFor(t, "the volume is removed", func() bool { return s.a.store.Remove(t.Context(), "db", false) == nil })
	s.a.write("db", "new")
	s.a.start()

	s.a.waitReport("it is reported missing", func(r report) bool { return r.Missing && !r.Vanished })
	if s.a.keeper.checkUsable([]string{"db"}) == nil {
		t.Error("a task may start with it")
	}

	s.copyToB(time.Millisecond)
	s.b.waitReport("copies fail", func(r report) bool { return r.CopyErr != "" })
	s.b.wantContent("_copies/db/copy", "1")
}

func TestDiskThatIsNotMounted(t *testing.T) {
	s := newSwarm(t)
	s.a.waitReport("the volume is reported", func(report) bool { return true })

	disk := s.a.dir
	s.a.dir = t.TempDir()
	s.a.start()
	s.a.waitReport("it has vanished", func(r report) bool { return r.Missing && r.Vanished })

	s.a.write("db", "new")
	s.a.start()
	waitFor(t, "a new volume is refused", func() bool {
		return strings.Contains(errorText(s.a.keeper.checkUsable([]string{"db"})), "no longer has it")
	})

	s.a.dir = disk
	s.a.start()
	s.a.waitReport("it is back", func(r report) bool { return !r.Missing && !r.Vanished })
}

func TestRecordFromBeforeAMove(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.a.waitReport("the old data is aside", hasAside)
	s.b.write("db", "2")

	s.update(func(v *cluster.Volume) { v.Home, v.Epoch, v.Former, v.CopyOn = "a", 1, nil, []string{"b"} })
	waitFor(t, "tasks wait for a person", func() bool {
		return strings.Contains(errorText(s.a.keeper.checkUsable([]string{"db"})), "has moved to another node")
	})
	s.b.waitUsable("db")
	s.b.wantContent("db", "2")
}

func TestLease(t *testing.T) {
	s := newSwarm(t)
	s.update(func(v *cluster.Volume) { v.Lease = "one" })
	s.a.waitReport("the lease is enforced", func(r report) bool { return r.Lease == "one" })

	s.noLease.Store(true)
	s.a.start()
	if s.a.run("plain", "db") == nil || s.a.keeper.checkUsable([]string{"db"}) == nil {
		t.Error("a container may start without a lease")
	}

	s.noLease.Store(false)
	s.a.waitUsable("db")

	s.change(func() { clear(s.records) })
	waitFor(t, "a forgotten volume needs no lease", func() bool {
		return s.a.store.LeaseEnd("db").IsZero() && s.a.run("plain", "db") == nil
	})
}

func TestFormat1(t *testing.T) {
	n, err := (&volumeState{dir: "testdata/format-1"}).readNotes()
	must(t, err)
	durabletest.CheckSpecimen(t, "testdata/format-1/notes.json", n)
}

func TestProgress(t *testing.T) {
	s := newSwarm(t)
	s.a.write("db", strings.Repeat("x", 1e5))
	if p := s.a.keeper.Progress(t.Context(), true, "another"); len(p) != 0 {
		t.Errorf("asked for another volume, the home has measured %+v", p)
	}
	if p := s.a.keeper.Progress(t.Context(), true); len(p) != 1 || p[0].Size < 1e5 {
		t.Errorf("the home says %+v", p)
	}

	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("b has caught up", caughtUp)
	if p := s.b.keeper.Progress(t.Context(), false); len(p) != 1 || p[0].Received < 1e5 {
		t.Errorf("the target says %+v", p)
	}
}

// A holder recognizes this error from a home of any version only as long as the text stays the same.
func TestTheTextOfAShortFreezeIsProtocol(t *testing.T) {
	const want = "listing the files and reading those that changed takes longer than containers may be frozen: " +
		"raise the volume's --freeze, keep a large database on XFS or btrfs, or copy its dumps"
	if got := errFreezeTooShort.Error(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAHolderRecognizesAShortFreeze(t *testing.T) {
	s := newSwarm(t)
	s.copyToB(time.Hour)
	a, err := s.b.keeper.currentAssignment("db")
	must(t, err)

	s.a.readTime.Store(int64(time.Minute))
	s.a.write("db", "2")
	conn, disconnect := a.holder.puller.connect(t.Context())
	defer disconnect()

	err = withRound(t.Context(), conn, []*puller{a.holder.puller}, func(ctx context.Context, rd *round) error {
		return rd.pullAll(ctx, request{Kind: kindFrozen, Round: "r", Members: 1})
	})
	if !errors.Is(err, errFreezeTooShort) {
		t.Errorf("got %#v, want errFreezeTooShort", err)
	}
}
