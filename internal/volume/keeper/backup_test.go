package keeper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/restic"
)

// testPlace keeps numbered backups of node a as plain directories. It also plays the commands before them.
type testPlace struct {
	engine.Execs
	*testSwarm
	dir string

	saved, unconfirmed, pruned, readBack  atomic.Int32
	down, rotten, noRoom, hanging, ending atomic.Bool
	noReceipts                            atomic.Bool
	exitCode                              atomic.Int32
	settings, date                        atomic.Value // of the latest backup
}

func newPlace(t *testing.T) *testPlace {
	p := &testPlace{testSwarm: newSwarm(t), dir: t.TempDir()}
	p.a.stop()
	p.a.Execs = p
	p.a.cfg.OpenRepository = func(cluster.BackupAccess, string) (Repository, error) {
		if p.down.Load() {
			return nil, errors.New("the place is down")
		}
		return p, nil
	}

	p.a.start()
	return p
}

func (p *testPlace) Save(
	_ context.Context, dir string, b cluster.Backup, _ restic.Lifetime, settings any,
) (string, error) {
	p.settings.Store(settings)
	p.date.Store(b.At)
	if b.Unconfirmed {
		p.unconfirmed.Add(1)
	}

	p.a.write("db", "written meanwhile")
	id := fmt.Sprint(p.saved.Add(1))
	return id, exec.Command("cp", "-aT", dir, p.dir+"/"+id).Run()
}

func (p *testPlace) ReadSettings(_ context.Context, _ string, into any) error {
	if p.noReceipts.Load() {
		return errors.New("no snapshot found")
	}

	*into.(*volume.Settings) = p.settings.Load().(volume.Settings)
	return nil
}

func (p *testPlace) Restore(_ context.Context, id, dir string, o restic.RestoreOptions) error {
	if p.noRoom.Load() && !o.Disk.Reserve(1<<60) {
		return &restic.RoomError{Needs: 1 << 60}
	}

	err := exec.Command("cp", "-aT", p.dir+"/"+id, dir).Run()
	if p.rotten.Load() {
		err = os.WriteFile(dir+"/f", []byte("rot"), 0o600)
	}
	return err
}

func (p *testPlace) ReadBack(context.Context, string) error { p.readBack.Add(1); return nil }
func (p *testPlace) Prune(context.Context, string, cluster.Retention) error {
	p.pruned.Add(1)
	return nil
}
func (*testPlace) Close() {}

func (*testPlace) CreateExec(_ context.Context, name string, _ container.ExecCreateRequest) (string, error) {
	return name, nil
}

func (p *testPlace) StartExec(_ context.Context, id string, o engine.ExecStart) error {
	p.a.write("db", "dump of "+id)
	streams, _ := o.Open()
	_, err := io.WriteString(streams.Stderr, "no such role\n")
	return err
}

func (p *testPlace) InspectExec(context.Context, string) (*container.ExecInspectResponse, error) {
	if p.hanging.Load() {
		p.ahead.Add(int64(2 * lastExecWait))
	}

	running := p.hanging.Load() || p.ending.Swap(false)
	return &container.ExecInspectResponse{Running: running, ExitCode: new(int(p.exitCode.Load()))}, nil
}

// backUp asks for a backup under the settings, and returns the outcome.
func (p *testPlace) backUp(s cluster.BackupSettings) (state cluster.BackupState) {
	var number uint64
	s.Place, s.Schedule, s.Keep.Days = "offsite", "@every 24h", 7
	p.update(func(v *cluster.Volume) {
		v.BackupRequests.Count++
		v.Settings.Backup, number = s, v.BackupRequests.Count
	})

	p.a.waitReport("the backup ends", func(r report) bool { state = r.Backup; return state.Answered == number })
	return state
}

func (p *testPlace) wantBackup(s cluster.BackupState, want string) {
	p.t.Helper()
	if got, _ := os.ReadFile(p.dir + "/" + s.ID + "/f"); string(got) != want || s.Saved.Err+s.Tested.Err != "" {
		p.t.Errorf("the backup holds %q, want %q: %+v", got, want, s)
	}
}

func TestBackupsKeepTheirSchedule(t *testing.T) {
	p := newPlace(t)
	first := p.backUp(cluster.BackupSettings{})
	p.wantBackup(first, "1")
	p.a.wantContent("_copies/db/copy", "")
	p.a.wantContent("_copies/db/restore", "")

	p.down.Store(true)
	p.ahead.Add(int64(25 * time.Hour))
	p.a.waitReport("it fails", func(r report) bool { return r.Backup.Saved.Err != "" && r.Backup.ID == "1" })

	p.down.Store(false)
	p.a.start()
	p.a.waitReport("it is made up for", func(r report) bool {
		return r.Backup.ID == "2" && r.Backup.Saved.Err == "" && r.Backup.Tested.At.Equal(first.Saved.At)
	})

	p.ahead.Add(int64(6 * 24 * time.Hour))
	p.a.waitReport("the week's test and prune are done", func(r report) bool {
		return r.Backup.ID == "3" && r.Backup.Pruned.At.Equal(r.Backup.Saved.At)
	})
}

func TestPruningNeedsATestAndTheManagers(t *testing.T) {
	p := newPlace(t)
	p.rotten.Store(true)
	s := p.backUp(cluster.BackupSettings{})
	if !strings.Contains(s.Tested.Err, `"./f" differs`) || !s.Tested.At.IsZero() {
		t.Errorf("got %+v", s)
	}

	p.rotten.Store(false)
	p.noLease.Store(true)
	p.backUp(cluster.BackupSettings{})
	p.a.waitReport("the prune is refused", func(r report) bool { return r.Backup.Pruned.Err != "" })
	if p.pruned.Load() != 0 || p.unconfirmed.Load() != 1 {
		t.Errorf("%d prunes, %d unconfirmed backups", p.pruned.Load(), p.unconfirmed.Load())
	}
}

func TestALiveBackupNeedsNoRoom(t *testing.T) {
	p := newPlace(t)
	p.noRoom.Store(true)
	s := p.backUp(cluster.BackupSettings{Live: true})
	p.wantBackup(s, "written meanwhile")
	if p.readBack.Load() != 1 || s.Needs != 1<<60 {
		t.Errorf("read back %d times, want once and the room that it needs: %+v", p.readBack.Load(), s)
	}
}

func TestNoBackupWithoutItsDump(t *testing.T) {
	p := newPlace(t)
	wantFailure := func(in, text string) {
		t.Helper()
		s := p.backUp(cluster.BackupSettings{Before: "dump # " + text, BeforeIn: in})
		if !strings.Contains(s.Saved.Err, text) || s.ID != "" {
			t.Errorf("got %+v, want %q", s, text)
		}
	}

	wantFailure("", "no task runs")
	must(t, p.a.run("pg.run", "db"))
	wantFailure("pg", "no task of service pg runs") // a one-off command is not the database
	must(t, p.a.run("pg", "db"), p.a.run("web", "db"), p.a.run("plain", "db"))
	wantFailure("", "pg and web share")
	p.exitCode.Store(2)
	wantFailure("pg", "exit code 2: no such role")
	p.hanging.Store(true)
	wantFailure("pg", "still running")

	p.exitCode.Store(0)
	p.hanging.Store(false)
	p.ending.Store(true)
	p.wantBackup(p.backUp(cluster.BackupSettings{Before: "dump", BeforeIn: "pg"}), "dump of pg")
}

func (p *testPlace) beginRestore(to, id string) {
	p.update(func(v *cluster.Volume) {
		v.Settings.Backup = cluster.BackupSettings{}
		v.Moving = &cluster.VolumeMove{ID: id, To: to, Source: cluster.SourceBackup, Step: cluster.StepCopying}
		v.Moving.Backup = cluster.BackupRef{Place: "offsite", ID: id}
	})
}

func TestRestoreKeepsThePresentData(t *testing.T) {
	p := newPlace(t)
	made := p.backUp(cluster.BackupSettings{})

	p.beginRestore("a", "missing")
	p.a.waitReport("the restore fails", func(r report) bool { return r.MoveErr != "" && r.Done == "" })
	p.a.wantContent("db", "written meanwhile")

	p.beginRestore("a", made.ID)
	p.lastStep(p.a)
	p.commit(p.a)
	p.a.wantContent("db", "1")
	p.a.wantContent("db@1", "written meanwhile")
}

func TestRestoreOnAnotherNodeBringsTheSettingsOrSaysSo(t *testing.T) {
	for name, unread := range map[string]bool{"with a receipt": false, "without": true} {
		t.Run(name, func(t *testing.T) {
			p := newPlace(t)
			made := p.backUp(cluster.BackupSettings{})
			p.noReceipts.Store(unread)
			p.a.stop()
			p.b.stop()
			p.b.cfg.OpenRepository = p.a.cfg.OpenRepository
			p.b.start()

			p.beginRestore("b", made.ID)
			p.lastStep(p.b)
			p.commit(p.b)
			if local, err := p.b.store.Describe("db"); (local.Labels["from"] != "a") != unread {
				t.Errorf("got %+v, %v", local, err)
			}
			if got := p.b.keeper.Progress(t.Context(), false); got[0].SettingsUnread != unread {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestATaskThatDoesNotFollowItsDataIsDumped(t *testing.T) {
	p := newPlace(t)
	must(t, p.a.run("pg", "db"))
	p.change(func() { p.a.cut = true })

	v := p.a.keeper.latestRecords()["db"]
	v.InUse, v.Settings.Backup = false, cluster.BackupSettings{Place: "offsite", Before: "dump"}
	p.a.keeper.Assign([]protocol.Volume{v})

	var state cluster.BackupState
	p.a.waitReport("it is saved", func(r report) bool { state = r.Backup; return state.ID != "" })
	p.wantBackup(state, "dump of pg")
}

func TestABackupThatIsSlowToEndCostsNoLease(t *testing.T) {
	s, entered := newSwarm(t), make(chan struct{}, 1)
	s.a.stop()
	s.a.cfg.OpenRepository = func(cluster.BackupAccess, string) (Repository, error) {
		wait.Wake(entered)
		<-t.Context().Done()
		return nil, context.Canceled
	}
	s.a.start()

	s.noLease.Store(true)
	s.update(func(v *cluster.Volume) { v.Lease, v.Settings.Backup.Place = "one", "offsite" })
	waitFor(t, "the backup begins", func() bool { return len(entered) > 0 })

	s.update(func(v *cluster.Volume) { v.Settings.Backup.Place = "" })
	s.noLease.Store(false)
	s.a.waitReport("the lease is renewed", func(r report) bool { return r.Lease == "one" })
}

const year = 365 * 24 * time.Hour

func TestBackupsWithADumpPauseForAReplicaThatIsScaledAway(t *testing.T) {
	p := newPlace(t)
	must(t, p.a.run("pg", "db"))
	p.backUp(cluster.BackupSettings{Before: "dump"})

	must(t, p.a.Stop(t.Context(), "pg", engine.StopOptions{}))
	p.change(func() { p.scaledAway = true })
	p.a.waitReport("they pause", func(r report) bool { return r.Backup.Paused && r.Backup.Saved.Err == "" })
}

func TestAFailedDumpIsNotBackedUpAfterStackRm(t *testing.T) {
	p, settings := newPlace(t), cluster.BackupSettings{Before: "dump"}
	must(t, p.a.run("pg", "db"))
	good := p.backUp(settings)

	p.exitCode.Store(1)
	failed := p.backUp(settings)
	must(t, p.a.Stop(t.Context(), "pg", engine.StopOptions{}))
	p.change(func() { p.unused = true })
	p.ahead.Add(int64(48 * time.Hour))
	p.a.waitReport("they pause, and keep the error", func(r report) bool {
		return r.Backup.Paused && r.Backup.Saved.Err == failed.Saved.Err
	})

	if s := p.backUp(settings); s.ID != good.ID || s.Saved.Err == "" || p.saved.Load() != 1 {
		t.Errorf("got %+v, want no backup after %s", s, good.ID)
	}

	p.exitCode.Store(0)
	must(t, p.a.run("pg", "db"))
	p.change(func() { p.unused = false })
	p.a.waitReport("they go on", func(r report) bool {
		return !r.Backup.Paused && r.Backup.ID != good.ID && r.Backup.Saved.Err == ""
	})
}

func TestATaskThatIsStartingFailsNoBackup(t *testing.T) {
	p := newPlace(t)
	p.a.stop()
	record := p.a.keeper.latestRecords()["db"]
	record.Settings.Backup = cluster.BackupSettings{Place: "offsite", Before: "dump"}
	a := newAssignment(t.Context(), p.a.keeper, newVolumeState(p.a.keeper, record), record)

	attempt := func(after time.Duration, wantErr string) {
		t.Helper()
		p.ahead.Add(int64(after))
		err := a.backups.backUp(t.Context(), cluster.BackupRequests{})
		got := a.backups.backupState().Saved.Err
		if !strings.Contains(got, wantErr) || errors.Is(err, errPutOff) != (wantErr == "") || p.saved.Load() > 0 {
			t.Errorf("got %v and the report %q, want %q", err, got, wantErr)
		}
	}

	attempt(0, "") // no task runs
	must(t, p.a.run("pg", "db"))
	p.exitCode.Store(1)
	attempt(putOffDelay, "")

	p.a.starting.Store(true)
	attempt(beforePatience, "")
	p.a.starting.Store(false)
	attempt(putOffDelay, "exit code 1")
}

func TestABackupWhoseFreezeIsTooShortNamesLive(t *testing.T) {
	p := newPlace(t)
	p.a.readTime.Store(int64(time.Minute))
	if got := p.backUp(cluster.BackupSettings{}).Saved.Err; !strings.Contains(got, "--live") {
		t.Errorf("got %q, want it to name --live", got)
	}
}

func TestAJumpOfSwarmTimeStopsNoBackups(t *testing.T) {
	p := newPlace(t)
	p.jump.Store(int64(year))
	p.backUp(cluster.BackupSettings{})
	if date := p.date.Load().(time.Time); date.After(time.Now()) {
		t.Errorf("the backup is dated %s, want the machine's time", date)
	}

	p.down.Store(true)
	p.backUp(cluster.BackupSettings{})
	p.down.Store(false)
	p.jump.Store(int64(-year))
	waitFor(t, "it is tried again", func() bool {
		p.ahead.Add(int64(time.Second))
		return p.saved.Load() > 1
	})
}
