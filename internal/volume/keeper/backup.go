package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/restic"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// testInterval is a little under a week, so that the same night's backup is tested each time.
	testInterval = 7*24*time.Hour - 6*time.Hour
	// backupTimeout ends a backup that hangs. One that is merely large builds on what it has sent so far.
	backupTimeout  = 24 * time.Hour
	restoreTimeout = 7 * 24 * time.Hour
	// lockPatience is how long a prune may find the place in use before that counts as a failure.
	lockPatience = 24 * time.Hour

	minRetryDelay = time.Minute
	maxRetryDelay = time.Hour
	// cacheDirName is restic's cache, beside the holdings' directories.
	cacheDirName = "restic-cache"
)

// Repository is an opened backup place; see [restic.Repository].
type Repository interface {
	Save(ctx context.Context, dir string, b cluster.Backup, settings any) (id string, err error)
	ReadSettings(ctx context.Context, id string, into any) error
	Restore(ctx context.Context, id, dir string, o restic.RestoreOptions) error
	ReadBack(ctx context.Context, id string) error
	Prune(ctx context.Context, volumeID string, keep cluster.Retention) error
	Close()
}

// retry spaces out the attempts at a step that fails.
type retry struct {
	delay time.Duration
	at    time.Time
}

func (t *retry) note(err error, now time.Time) {
	if err == nil {
		*t = retry{}
		return
	}

	t.delay = min(max(2*t.delay, minRetryDelay), maxRetryDelay)
	t.at = now.Add(t.delay)
}

// keepBackups backs up the home's data when it is due or asked for, until the role ends. Old backups are deleted only
// after a new one has passed a restore test.
func (r *role) keepBackups() {
	var saving, pruning retry
	for ok := true; ok; ok = sleep(r.ctx, checkInterval) {
		state, now := r.backupState(), r.keeper.cfg.Now()
		asked := r.keeper.assignments()[r.ID].BackupRequests
		due := !now.Before(r.Settings.Backup.Due(state)) || state.Saved.Err != "" || isFarAhead(state.Saved.At, now)

		switch {
		case asked.Count > state.Answered, due && now.After(saving.at):
			saving.note(r.backUp(asked), r.keeper.cfg.Now())
		case state.Tested.Err == "" && !state.Pruned.At.Equal(state.Tested.At) && now.After(pruning.at):
			pruning.note(r.prune(state.Tested.At), r.keeper.cfg.Now())
		}
	}
}

// isFarAhead reports whether a time stems from a clock that has since been set back.
func isFarAhead(at, now time.Time) bool { return at.Sub(now) > time.Hour }

func (r *role) backupState() cluster.BackupState { return r.BackupStateWith(r.currentReport()) }

func (r *role) updateBackupState(change func(*cluster.BackupState)) {
	r.updateReport(func(report *cluster.VolumeReport) {
		report.Backup = r.BackupStateWith(*report)
		change(&report.Backup)
	})
}

// noteOutcome records the end of a step. One that the role's end has interrupted is left to the next role.
func (r *role) noteOutcome(o *cluster.BackupOutcome, at time.Time, err error) {
	switch {
	case err == nil:
		*o = cluster.BackupOutcome{At: at}
	case r.ctx.Err() == nil:
		o.Err = errorText(err)
	}
}

// backUp makes a backup, tests it if that is due, and reports both. It returns the error of the first.
func (r *role) backUp(asked cluster.BackupRequests) error {
	state, now := r.backupState(), r.keeper.cfg.Now().UTC()
	if state.Since.IsZero() {
		r.updateBackupState(func(s *cluster.BackupState) { s.Since = now })
	}

	test := asked.LastTest > state.Answered || state.Tested.Err != "" || now.Sub(state.Tested.At).Abs() > testInterval
	made, err := r.save(test)
	r.updateBackupState(func(s *cluster.BackupState) {
		r.noteOutcome(&s.Saved, made.At, err)
		if err == nil {
			s.ID = made.ID
		}
	})

	var testErr error
	if err == nil && test {
		testErr = r.testRestore(made)
		r.updateBackupState(func(s *cluster.BackupState) { r.noteOutcome(&s.Tested, made.At, testErr) })
	}
	if r.ctx.Err() != nil {
		return err
	}

	if err := errors.Join(err, testErr); err != nil {
		r.log.Warn("a backup or its test has failed", "place", state.Place, "error", err)
	}

	r.updateBackupState(func(s *cluster.BackupState) { s.Answered = asked.Count })
	return err
}

// withRepository calls use with the volume's place. A node's volumes take turns, which bounds memory and disk space.
func (r *role) withRepository(cacheDir string, use func(context.Context, Repository) error) error {
	if err := r.keeper.backingUp.lock(r.ctx); err != nil {
		return err
	}
	defer r.keeper.backingUp.unlock()

	repo, err := r.openRepository(r.Settings.Backup.Place, cacheDir)
	if err != nil {
		return err
	}
	defer repo.Close()

	ctx, cancel := context.WithTimeout(r.ctx, backupTimeout)
	defer cancel()
	return use(ctx, repo)
}

func (r *role) openRepository(place, cacheDir string) (Repository, error) {
	access := r.keeper.assignments()[r.ID].Place // its key may have been rotated since the role began
	if access.Name != place {
		return nil, fmt.Errorf("there is no backup place %s: see shoal backup ls", place)
	}
	return r.keeper.cfg.OpenRepository(access, cacheDir)
}

func (r *role) cacheDir() string { return filepath.Join(r.keeper.store.CopiesDir(), cacheDirName) }

// madeBackup holds a new backup and, for a test, the manifest of its source.
type madeBackup struct {
	cluster.Backup
	manifest *restic.Manifest
}

func (r *role) save(forTest bool) (made madeBackup, err error) {
	made.Backup = cluster.Backup{
		Volume:   r.Name,
		VolumeID: r.ID,
		Epoch:    r.Epoch,
		Slot:     r.keeper.assignments()[r.ID].Slot,
	}

	err = r.withRepository(r.cacheDir(), func(ctx context.Context, repo Repository) error {
		local, err := r.data()
		if err != nil {
			return err
		}
		if err := r.runBefore(ctx, local); err != nil {
			return err
		}

		return r.readData(ctx, func(dir string, v treecopy.Version) (err error) {
			made.At, made.Size = v.At, v.Size
			made.Unconfirmed = r.confirmHome(ctx) != nil
			made.ID, err = repo.Save(ctx, dir, made.Backup, local.Settings)
			if err == nil && forTest && !r.Settings.Backup.Live {
				made.manifest, err = restic.NewManifest(ctx, dir)
			}
			return err
		})
	})

	return made, err
}

// confirmHome returns an error unless a majority of the managers still takes this node for the home.
func (r *role) confirmHome(ctx context.Context) error {
	return r.keeper.post(ctx, protocol.PathLease, protocol.LeaseRequest{VolumeID: r.ID, Epoch: r.Epoch})
}

// testRestore restores a backup beside the volume and compares it. If the disk has no room for that, it only reads the
// backup. It uses no cache, which could hide what the place has lost.
func (r *role) testRestore(made madeBackup) error {
	return r.withRepository("", func(ctx context.Context, repo Repository) error {
		err := r.withRestored(ctx, repo, made.ID, func(dir string) error {
			if made.manifest == nil {
				return nil
			}
			return made.manifest.Compare(ctx, dir)
		})
		if errors.Is(err, restic.ErrNoRoom) {
			return repo.ReadBack(ctx, made.ID)
		}

		return err
	})
}

// withRestored calls use with a restored backup, and then removes whatever is left of it.
func (r *role) withRestored(ctx context.Context, repo Repository, id string, use func(dir string) error) error {
	staging := filepath.Join(r.dir, restoreDirName)
	dir := filepath.Join(staging, restic.DataDir)
	if err := errors.Join(os.RemoveAll(staging), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	defer os.RemoveAll(staging)

	if r.isTarget() {
		_ = r.prepareQuota(dir) // see installCopy
	}
	if err := repo.Restore(ctx, id, dir, restic.RestoreOptions{Room: r.room(), NoLock: r.isTarget()}); err != nil {
		return err
	}

	return use(dir)
}

// prune deletes old backups on the strength of the test of that time.
func (r *role) prune(tested time.Time) error {
	err := r.withRepository(r.cacheDir(), func(ctx context.Context, repo Repository) error {
		if r.Settings.Backup.Keep == (cluster.Retention{}) {
			return nil
		}
		if err := r.confirmHome(ctx); err != nil { // the settings may have changed too
			return err
		}
		return repo.Prune(ctx, r.ID, r.Settings.Backup.Keep)
	})

	if !errors.Is(err, restic.ErrLocked) || r.keeper.cfg.Now().Sub(tested) > lockPatience {
		r.updateBackupState(func(s *cluster.BackupState) { r.noteOutcome(&s.Pruned, tested, err) })
	}

	return err
}
