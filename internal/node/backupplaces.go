package node

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/volume/keeper"
	"shoal.dev/shoal/internal/volume/restic"
)

// maxPlaceRequests limits how many restic processes the API runs at a time.
const maxPlaceRequests = 2

// backupBackend implements [httpapi.Backups].
type backupBackend struct {
	*control.Control
	running  chan struct{}
	node     *localNode
	rotation *keyRotator
}

func newBackupBackend(n *localNode) backupBackend {
	return backupBackend{n.control, make(chan struct{}, maxPlaceRequests), n, &keyRotator{}}
}

// resticCache returns the directory with which a listing reads only the snapshots that are new.
func (n *localNode) resticCache() string { return filepath.Join(n.cfg.DataRoot, "restic-cache") }

// withLeadership applies [restic.WithLeadership] to a request, which outlasts a change of leader, unlike a leader's job.
func (n *localNode) withLeadership(ctx context.Context) (_ context.Context, stop func()) {
	m := n.manager()
	if m == nil {
		return ctx, func() {}
	}

	leadership, stop := m.WhileLeading(ctx)
	return restic.WithLeadership(ctx, leadership), stop
}

// contact runs work on a place within [httpapi.PlaceTimeout] and maxPlaceRequests.
func (b backupBackend) contact(ctx context.Context, place string, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, httpapi.PlaceTimeout)
	defer cancel()

	ctx, stop := b.node.withLeadership(ctx)
	defer stop()

	select {
	case b.running <- struct{}{}:
		defer func() { <-b.running }()
	case <-ctx.Done():
		return fmt.Errorf("waiting for other requests to backup repositories: %w", ctx.Err())
	}

	if err := work(ctx); err != nil {
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("backup repository %s: %v", place, err))
	}
	return nil
}

func (b backupBackend) SetBackupPlace(
	ctx context.Context,
	req cluster.BackupPlaceRequest,
	create bool,
) (cluster.BackupPlaceResult, error) {
	prepare := func(access cluster.BackupAccess, mayCreate bool) (result cluster.BackupPlaceResult, err error) {
		err = b.contact(ctx, req.Name, func(ctx context.Context) (err error) {
			result, err = restic.Prepare(ctx, access, mayCreate)
			if err == nil && req.TakeBack {
				access.HostKey = result.HostKey
				result.Generation, err = takePlaceBack(ctx, access)
			}
			return err
		})
		return result, err
	}

	result, err := b.PutBackupPlace(ctx, req, create, prepare)
	if m := b.node.manager(); err == nil && m != nil {
		result.OwnDisk = isOwnDisk(m.Store().Snapshot(), req.Address)
	}
	return result, err
}

// takePlaceBack marks a place with a generation after all others, and returns that.
func takePlaceBack(ctx context.Context, access cluster.BackupAccess) (int64, error) {
	found, err := restic.Survey(ctx, access)
	if err != nil {
		return 0, err
	}

	access.Generation = nextGeneration(max(found.Generations[access.SwarmID], access.Generation))
	return access.Generation, restic.Claim(ctx, access, "")
}

func nextGeneration(last int64) int64 { return max(time.Now().Unix(), last+1) }

func (b backupBackend) ListBackups(
	ctx context.Context, place string, q cluster.BackupQuery,
) (all []cluster.Backup, err error) {
	access, err := b.BackupAccess(ctx, place)
	if err != nil {
		return nil, err
	}

	err = b.contact(ctx, place, func(ctx context.Context) error {
		repo, err := restic.Open(access, b.node.resticCache())
		if err != nil {
			return err
		}
		defer repo.Close()

		all, err = repo.List(ctx, q)
		if err != nil && ctx.Err() != nil {
			return fmt.Errorf("listing its backups takes more than %s. Repeat the command: it goes on from there",
				httpapi.PlaceTimeout)
		}

		return err
	})

	return all, err
}

func (b backupBackend) BackUpSwarm(ctx context.Context, place string) (id string, err error) {
	// In this order, records from after a key rotation cannot go to the repository from before it.
	snap, err := b.Snapshot(ctx)
	if err != nil {
		return "", err
	}

	access, err := b.BackupAccess(ctx, place)
	if err != nil {
		return "", err
	}

	err = b.contact(ctx, place, func(ctx context.Context) (err error) {
		id, err = swarmPlaces{b.node}.SaveRecords(ctx, access, snap, restic.SwarmFile{})
		return err
	})

	return id, err
}

func openRepository(access cluster.BackupAccess, cacheDir string) (keeper.Repository, error) {
	return restic.Open(access, cacheDir)
}
