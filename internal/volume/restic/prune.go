package restic

import (
	"context"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// tagPruned marks a tiny snapshot whose tag "at" says when a node last freed the place's space.
	tagPruned = "shoal-pruned"
	// pruneInterval is a little under the week after which each volume asks again.
	pruneInterval = 6 * 24 * time.Hour
	// pruneGrace is how long a canceled prune goes on. If restic is interrupted while it takes its lock, it leaves that
	// behind, and all nodes wait for it to go stale.
	pruneGrace = 5 * time.Second
	// maxIDsPerCall keeps a command line within the kernel's limit.
	maxIDsPerCall = 10000
)

// Prune deletes the backups of one volume that keep does not cover. It goes by the ID, since a replica or a new, empty
// volume may have the same name. It returns [ErrLocked] rather than wait for other nodes. It leaves an
// append-only repository to a [Pruner].
func (r *Repository) Prune(ctx context.Context, volumeID string, keep cluster.Retention) error {
	if keep == (cluster.Retention{}) || r.access.AppendOnly || ctx.Err() != nil {
		return ctx.Err()
	}
	if err := r.claim(ctx); err != nil {
		return err
	}

	graceful, cancel := wait.WithGrace(ctx, pruneGrace)
	defer cancel()

	c, err := r.readCatalog(graceful, "--tag=id="+volumeID, "--tag="+tagPruned)
	if err != nil {
		return err
	}

	now := time.Now()
	expired := findExpired(c.backups, keep, now)
	if len(expired) > 0 {
		all, err := r.List(graceful, cluster.BackupQuery{})
		if err != nil {
			return err
		}

		for id := range findLastSets(all) {
			delete(expired, id)
		}
	}

	if err := r.forgetBackups(graceful, c, expired); err != nil {
		return err
	}

	return r.freeSpace(graceful, c.marks, now)
}

// forgetBackups forgets the expired backups, and only then the receipts that have no backup: a backup without its
// receipt would count as incomplete, and stay for good.
func (r *Repository) forgetBackups(ctx context.Context, c catalog, expired map[string]bool) error {
	if err := r.forget(ctx, slices.Sorted(maps.Keys(expired))); err != nil {
		return err
	}

	for _, b := range c.backups {
		if !expired[b.ID] {
			delete(c.receipts, shortID(b.ID))
		}
	}

	return r.forget(ctx, idsOf(slices.Collect(maps.Values(c.receipts))))
}

// freeSpace deletes the data that no snapshot needs, unless a node has done so lately. That walks the whole place under
// its exclusive lock, so it must not be done for each volume.
func (r *Repository) freeSpace(ctx context.Context, marks []snapshot, now time.Time) error {
	isRecent := func(mark snapshot) bool { return now.Sub(time.Unix(mark.markedAt(), 0)).Abs() < pruneInterval }
	if slices.ContainsFunc(marks, isRecent) {
		return nil
	}

	if err := r.run(ctx, command{args: []string{"prune"}, background: true}); err != nil {
		return err
	}
	if err := r.writeMark(ctx, tagPruned, now); err != nil {
		return err
	}

	return r.forget(ctx, idsOf(marks))
}

func idsOf(snapshots []snapshot) (ids []string) {
	for _, s := range snapshots {
		ids = append(ids, s.ID)
	}
	return ids
}

func (r *Repository) forget(ctx context.Context, ids []string) error {
	for some := range slices.Chunk(ids, maxIDsPerCall) {
		if err := r.run(ctx, command{args: append([]string{"forget"}, some...), background: true}); err != nil {
			return err
		}
	}
	return nil
}
