package keeper

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/restic"
)

// plainPlace is a [testPlace] that leaves the volumes alone while it saves.
type plainPlace struct{ *testPlace }

func (p plainPlace) Save(_ context.Context, dir string, _ cluster.Backup, _ restic.Lifetime, _ any) (string, error) {
	id := fmt.Sprint(p.saved.Add(1))
	return id, exec.Command("cp", "-aT", dir, p.dir+"/"+id).Run()
}

// newPlaceForTwo returns a place for the volumes db and wal of one task, which writes to both before each freeze.
// refuse can make a freeze fail.
func newPlaceForTwo(t *testing.T, refuse func(names []string) error) *testPlace {
	p := newPlace(t)
	p.a.stop()
	p.a.cfg.OpenRepository = func(cluster.BackupAccess, string) (Repository, error) { return plainPlace{p}, nil }
	p.a.start()
	p.addVolume("wal")
	p.update(func(v *cluster.Volume) { v.Users = []cluster.VolumeUser{{Service: "pg", Slot: 1}} })

	var freezes atomic.Int32
	p.a.onFreeze.Store(new(func(names []string) error {
		content := fmt.Sprint("moment ", freezes.Add(1))
		p.a.write("db", content)
		p.a.write("wal", content)
		return refuse(names)
	}))
	return p
}

// waitForBoth returns the backup states of db and wal once they are done.
func (p *testPlace) waitForBoth(done func(db, wal cluster.BackupState) bool) (db, wal cluster.BackupState) {
	p.t.Helper()
	waitFor(p.t, "both volumes are saved", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()

		db, wal = p.records["db"].BackupState(), p.records["wal"].BackupState()
		return done(db, wal)
	})
	return db, wal
}

func (p *testPlace) askForBoth() {
	p.update(func(v *cluster.Volume) {
		v.BackupRequests.Count++
		v.Settings.Backup = cluster.BackupSettings{Place: "offsite", Schedule: "@every 24h"}
	})
}

func TestTheVolumesOfATaskAreSavedAtOneMoment(t *testing.T) {
	p := newPlaceForTwo(t, func([]string) error { return nil })
	wantOneMoment := func(request uint64) {
		t.Helper()
		db, wal := p.waitForBoth(func(db, wal cluster.BackupState) bool {
			return db.Answered == request && wal.Answered == 1 && db.Saved.At.Equal(wal.Saved.At)
		})

		latest, err := os.ReadFile(p.a.dir + "/db/_data/f")
		must(t, err)
		p.wantBackup(db, string(latest))
		p.wantBackup(wal, string(latest))
		p.a.wantContent("_copies/wal/copy", "")
	}

	p.askForBoth()
	wantOneMoment(1)

	// A backup of only one volume would leave the newest backups without a match.
	before := p.saved.Load()
	p.change(func() { p.records["db"].BackupRequests.Count++ })
	p.waitForBoth(func(db, _ cluster.BackupState) bool { return db.Answered == 2 })
	if got := p.saved.Load() - before; got != 2 {
		t.Errorf("the request is answered after %d backups, want 2", got)
	}
	wantOneMoment(2)
}

func TestVolumesThatDoNotFitInOneFreezeAreStillSaved(t *testing.T) {
	p := newPlaceForTwo(t, func(names []string) error {
		if len(names) > 1 {
			return context.DeadlineExceeded
		}
		return nil
	})

	p.askForBoth()
	db, wal := p.waitForBoth(func(db, wal cluster.BackupState) bool { return db.Answered+wal.Answered == 2 })
	if db.Saved.Err+wal.Saved.Err != "" || db.Saved.At.Equal(wal.Saved.At) {
		t.Errorf("got %+v and %+v, want backups of two moments", db, wal)
	}
	p.a.wantContent("_copies/db/copy", "")
	p.a.wantContent("_copies/wal/copy", "")
}
