package keeper

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/restic"
)

const (
	// testInterval is a little under a week, so that the same night's backup is tested each time.
	testInterval = 7*24*time.Hour - 6*time.Hour
	// backupTimeout ends a backup that hangs. One that is merely large builds on what it has sent so far.
	backupTimeout = 24 * time.Hour
	// lockPatience is how long a prune may find the place in use before that counts as a failure.
	lockPatience = 24 * time.Hour

	minRetryDelay = time.Minute
	maxRetryDelay = time.Hour
	// freezeRetryFactor turns the default freeze into minRetryDelay, and the longest into maxRetryDelay.
	freezeRetryFactor = 30
	// cacheDirName is restic's cache, beside the volumes' directories.
	cacheDirName = "restic-cache"
)

// Repository is an opened backup place; see [restic.Repository].
type Repository interface {
	Save(ctx context.Context, dir string, b cluster.Backup, life restic.Lifetime, settings any) (id string, err error)
	ReadSettings(ctx context.Context, id string, into any) error
	Restore(ctx context.Context, id, dir string, o restic.RestoreOptions) error
	ReadBack(ctx context.Context, id string) error
	Prune(ctx context.Context, volumeID string, keep cluster.Retention) error
	Close()
}

// retry spaces out the attempts at a step that fails. Its times are uptimes, which no jump of a clock moves.
type retry struct {
	delay time.Duration
	at    time.Duration
}

// schedule sets the time of the next attempt, after one that has ended with err.
func (t *retry) schedule(err error, now time.Duration) {
	switch {
	case err == nil:
		*t = retry{}
	case errors.Is(err, errPutOff):
		t.at = now + putOffDelay
	default:
		t.delay = min(max(2*t.delay, minRetryDelay), maxRetryDelay)
		t.at = now + t.delay
	}
}

// backupMaker makes, tests and prunes the backups of a volume on its home.
type backupMaker struct {
	keeper *Keeper
	state  *volumeState
	orders orders
	home   *volumeHome

	// backupStateWith is [cluster.Volume.BackupStateWith]. Of the record, it reads only the orders and FormerBackup,
	// which changes only with the epoch.
	backupStateWith backupStateFunc

	// beforeFailing is the uptime at which the first of the --before commands began that have failed in a row, or 0.
	beforeFailing time.Duration
	// wasAsleep means that the volume's stack has slept without new data, and no backup has been made since.
	wasAsleep bool
	// copied is set while the volume's copy is complete and waits to be saved. A companion's maker may have made that
	// copy. It changes only under the copy's lock.
	copied atomic.Pointer[backupMoment]
	// companionCopies has the copies that the latest backup has made for other volumes.
	companionCopies []*backupCopy
}

func newBackupMaker(a *assignment, backupStateWith backupStateFunc) *backupMaker {
	return &backupMaker{
		keeper:          a.keeper,
		state:           a.state,
		orders:          a.orders,
		home:            a.home,
		backupStateWith: backupStateWith,
	}
}

type backupStateFunc func(cluster.VolumeReport) cluster.BackupState

// keepSchedule backs up the home's data when that is due or asked for, until ctx is done. Old backups are deleted only
// after a new one has passed a restore test.
func (b *backupMaker) keepSchedule(ctx context.Context) {
	defer b.discardUnsavedCopy(ctx)

	var saving, pruning retry
	for {
		record, paused := b.keeper.latestRecords()[b.orders.ID], b.isPaused(ctx)
		b.reportPause(paused, record)

		state, uptime := b.backupState(), b.keeper.cfg.Uptime()
		asked, followsSchedule := record.BackupRequests, !paused && !record.HoldsDump
		switch {
		case record.IsAsleep: // the leader wakes the stack if a backup is needed, and not for long
			saving, b.beforeFailing = retry{}, 0
		case asked.Count > state.Answered, b.copied.Load() != nil,
			followsSchedule && b.isDue(state) && uptime >= saving.at:
			err := b.backUp(ctx, asked)
			saving.schedule(err, b.keeper.cfg.Uptime())
			if errors.Is(err, errFreezeTooShort) { // every attempt stalls the clients for the whole limit
				saving.at = max(saving.at, b.keeper.cfg.Uptime()+freezeRetryFactor*b.orders.Settings.FreezeLimit())
			}
		case state.Tested.Err == "" && !state.Pruned.At.Equal(state.Tested.At) && uptime >= pruning.at:
			err := b.prune(ctx, state.Tested.At)
			pruning.schedule(err, b.keeper.cfg.Uptime())
		}

		if wait.Sleep(ctx, checkInterval) != nil {
			return
		}
	}
}

// reportPause keeps [cluster.BackupState.Paused] current. hasNoTask is the result of [backupMaker.isPaused].
func (b *backupMaker) reportPause(hasNoTask bool, record protocol.Volume) {
	state := b.backupState()

	paused := hasNoTask
	switch {
	case record.IsAsleep:
		paused = !record.HasNewData
		b.wasAsleep = paused
	case b.wasAsleep && b.isDue(state) && state.Saved.Err == "":
		paused = true // the backups that a stack has slept through are not late
	default:
		b.wasAsleep = false
	}

	if state.Paused != paused {
		b.updateBackupState(func(s *cluster.BackupState) { s.Paused = paused })
	}
}

// isDue reports whether the schedule, a failure or a clock that was set back calls for a backup.
func (b *backupMaker) isDue(state cluster.BackupState) bool {
	now := b.keeper.cfg.Now()
	scheduled := !now.Before(b.orders.Settings.Backup.Due(state))
	return scheduled || state.Saved.At.IsZero() || state.Saved.Err != "" || isFarAhead(state.Saved.At, now)
}

// isFarAhead reports whether a time stems from a clock that has since been set back.
func isFarAhead(at, now time.Time) bool { return at.Sub(now) > time.Hour }

func (b *backupMaker) backupState() cluster.BackupState {
	return b.backupStateWith(b.state.currentReport())
}

func (b *backupMaker) updateBackupState(change func(*cluster.BackupState)) {
	b.state.updateReport(func(report *cluster.VolumeReport) {
		report.Backup = b.backupStateWith(*report)
		change(&report.Backup)
	})
}

// setOutcome records the end of a step. One that ctx has interrupted is left to the next assignment.
func setOutcome(ctx context.Context, o *cluster.BackupOutcome, at time.Time, err error) {
	switch {
	case err == nil:
		*o = cluster.BackupOutcome{At: at}
	case ctx.Err() == nil:
		o.Err = errorText(err)
	}
}

// backUp makes a backup, tests it if that is due, and reports both. It returns the error of the first.
func (b *backupMaker) backUp(ctx context.Context, asked cluster.BackupRequests) error {
	state, now := b.backupState(), b.keeper.cfg.Now().UTC()
	if state.Since.IsZero() || isFarAhead(state.Since, now) {
		b.updateBackupState(func(s *cluster.BackupState) { s.Since = now })
	}

	test := asked.LastTest > state.Answered || state.Tested.Err != "" || now.Sub(state.Tested.At).Abs() > testInterval
	made, err := b.save(ctx, test)
	if b.mayPutOff(err) && asked.Count <= state.Answered {
		b.state.log.Debug("a backup is put off", "error", err)
		return errPutOff
	}

	b.updateBackupState(func(s *cluster.BackupState) {
		setOutcome(ctx, &s.Saved, made.savedAt, err)
		if err == nil {
			s.ID = made.ID
		}
	})

	var testErr error
	if err == nil && test {
		var lacked int64
		lacked, testErr = b.testRestore(ctx, made)
		b.updateBackupState(func(s *cluster.BackupState) {
			setOutcome(ctx, &s.Tested, made.savedAt, testErr)
			if testErr == nil {
				s.Needs = lacked
			}
		})
	}

	b.waitForCompanions(ctx)
	if ctx.Err() != nil {
		return err
	}

	if err := errors.Join(err, testErr); err != nil {
		b.state.log.Warn("a backup or its test has failed", "place", state.Place, "error", err)
	}

	b.updateBackupState(func(s *cluster.BackupState) { s.Answered = asked.Count })
	return err
}

// withRepository calls use with the volume's place. A node's volumes take turns, which bounds memory and disk space.
func (b *backupMaker) withRepository(
	ctx context.Context, cacheDir string, use func(context.Context, Repository) error,
) error {
	if err := b.keeper.backingUp.lock(ctx); err != nil {
		return err
	}
	defer b.keeper.backingUp.unlock()

	repo, err := b.keeper.openRepository(b.orders.ID, b.orders.Settings.Backup.Place, cacheDir)
	if err != nil {
		return err
	}
	defer repo.Close()

	ctx, cancel := context.WithTimeout(ctx, backupTimeout)
	defer cancel()
	return use(ctx, repo)
}

// openRepository opens a backup place with the key that came with the volume's latest record. Keys are rotated without
// new orders.
func (k *Keeper) openRepository(volumeID, place, cacheDir string) (Repository, error) {
	access := k.latestRecords()[volumeID].Place
	if access.Name != place {
		return nil, fmt.Errorf("there is no backup repository %s: see shoal backup ls", place)
	}
	return k.cfg.OpenRepository(access, cacheDir)
}

func (k *Keeper) cacheDir() string { return filepath.Join(k.store.CopiesDir(), cacheDirName) }

// madeBackup holds a new backup and, for a test, the manifest of its source.
type madeBackup struct {
	cluster.Backup // its date leaves the swarm, so it is the machine's

	savedAt  time.Time // the same moment in swarm time
	manifest *restic.Manifest
}

// save runs the --before command, and saves the data to the place.
func (b *backupMaker) save(ctx context.Context, forTest bool) (made madeBackup, err error) {
	made.Backup = cluster.Backup{
		Volume:   b.orders.Name,
		VolumeID: b.orders.ID,
		Epoch:    b.orders.Epoch,
		Slot:     b.keeper.latestRecords()[b.orders.ID].Slot,
	}

	err = b.withRepository(ctx, b.keeper.cacheDir(), func(ctx context.Context, repo Repository) error {
		local, err := b.keeper.findData(b.orders)
		if err != nil {
			return err
		}

		begun := b.beginMoment()
		if err := b.runBefore(ctx, local); err != nil {
			return err
		}

		return b.readData(ctx, begun, func(dir string, m backupMoment) (err error) {
			made.At, made.savedAt, made.Size, made.Mark = m.version.At, m.savedAt, m.version.Size, m.mark
			made.Unconfirmed = b.home.askManagers(ctx) != nil
			life := restic.Lifetime{Keep: b.orders.Settings.Backup.Keep, Previous: b.backupState().Saved.At}
			made.ID, err = repo.Save(ctx, dir, made.Backup, life, local.Settings)
			if err == nil && forTest && !b.orders.Settings.Backup.Live {
				made.manifest, err = restic.NewManifest(ctx, dir)
			}
			return err
		})
	})
	if err != nil {
		b.discardUnsavedCopy(ctx) // or the backup would be tried again at once
	}

	return made, err
}

// testRestore restores a backup beside the volume and compares it. If the disk has no room for that, it only reads the
// backup, and returns the room that it lacked. It uses no cache, which could hide what the place has lost.
func (b *backupMaker) testRestore(ctx context.Context, made madeBackup) (lacked int64, err error) {
	err = b.withRepository(ctx, "", func(ctx context.Context, repo Repository) error {
		defer b.state.releaseRoom()

		err := b.state.withRestoreDir(func(dir string) error {
			if err := repo.Restore(ctx, made.ID, dir, restic.RestoreOptions{Disk: restoreDisk{b.state}}); err != nil {
				return err
			}
			if made.manifest == nil {
				return nil
			}
			return made.manifest.Compare(ctx, dir)
		})
		if noRoom, ok := errors.AsType[*restic.RoomError](err); ok {
			lacked = max(noRoom.Needs, 1)
			return repo.ReadBack(ctx, made.ID)
		}

		return err
	})

	return lacked, err
}

// prune deletes old backups on the strength of the test of that time.
func (b *backupMaker) prune(ctx context.Context, tested time.Time) error {
	err := b.withRepository(ctx, b.keeper.cacheDir(), func(ctx context.Context, repo Repository) error {
		if b.orders.Settings.Backup.Keep == (cluster.Retention{}) {
			return nil
		}
		if err := b.home.askManagers(ctx); err != nil { // the settings may have changed too
			return err
		}
		return repo.Prune(ctx, b.orders.ID, b.orders.Settings.Backup.Keep)
	})

	if !errors.Is(err, restic.ErrLocked) || b.keeper.cfg.Now().Sub(tested).Abs() > lockPatience {
		b.updateBackupState(func(s *cluster.BackupState) { setOutcome(ctx, &s.Pruned, tested, err) })
	}

	return err
}
