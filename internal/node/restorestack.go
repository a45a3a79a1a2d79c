package node

import (
	"context"
	"fmt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/volume/restic"
)

// ListContents implements [restorepoint.BackupReader].
func (b backupBackend) ListContents(
	ctx context.Context, from cluster.BackupAccess,
) (backups []cluster.Backup, states []restorepoint.SavedState, err error) {
	backups, err = b.ListBackups(ctx, from.Name, cluster.BackupQuery{})
	if err != nil {
		return nil, nil, err
	}

	var files []restic.SwarmFile
	err = b.readSwarmRepository(ctx, from, func(ctx context.Context, repo *restic.Repository) (err error) {
		files, err = repo.ListFiles(ctx)
		return err
	})

	for _, f := range files {
		if f.Name != restic.RecordsFile || f.SwarmID != from.SwarmID {
			continue
		}

		state := restorepoint.SavedState{From: from, ID: f.ID, At: f.At}
		for _, archive := range f.FindImages(files) {
			state.Images = append(state.Images, archive.ID)
		}
		states = append(states, state)
	}
	return backups, states, err
}

// ReadState implements [restorepoint.BackupReader].
func (b backupBackend) ReadState(ctx context.Context, s restorepoint.SavedState) (snap *store.Snapshot, err error) {
	err = b.readSwarmRepository(ctx, s.From, func(ctx context.Context, repo *restic.Repository) error {
		records, err := readRecords(ctx, repo, cluster.Backup{ID: s.ID, At: s.At})
		if err == nil {
			snap = records.Snapshot()
		}
		return err
	})
	return snap, err
}

// LoadImages implements [restorepoint.BackupReader]. An archive names its images by digest, so loading it moves no tag.
func (b backupBackend) LoadImages(ctx context.Context, s restorepoint.SavedState) error {
	repo, err := restic.OpenSwarm(ctx, s.From)
	if err != nil {
		return asRefusal(err)
	}
	defer repo.Close()

	if err := b.node.loadImageArchives(ctx, repo, s.Images); err != nil {
		return asRefusal(fmt.Errorf("%w\nThe stack was not changed. Repeat the command, or choose another time", err))
	}
	return nil
}

func (b backupBackend) readSwarmRepository(
	ctx context.Context, from cluster.BackupAccess, read func(context.Context, *restic.Repository) error,
) error {
	return b.contact(ctx, from.Name, func(ctx context.Context) error {
		repo, err := restic.OpenSwarm(ctx, from)
		if err != nil {
			return err
		}
		defer repo.Close()

		return read(ctx, repo)
	})
}
