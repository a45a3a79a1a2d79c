// Package migrate brings what an earlier release has stored into today's form, so that no other code reads an old one.
//
// Records are migrated through Raft, by the leader, in numbered steps. [Open] runs the steps whose results the release
// before can read, and the leader calls it before its first write. [FinishUpgrade] runs the others, after which no
// manager can go back. [ReadBackup] runs both on a backup. [Files] migrates a node's own files when its daemon starts.
//
// A step may be interrupted anywhere, and then runs again. Where old data leaves a doubt, it chooses the side that
// permits less.
package migrate

import (
	"context"
	"fmt"
	"io"
	"iter"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxEntrySize is how many bytes of records one Raft entry gets before the next one begins.
const maxEntrySize = 1 << 20

// step yields the records that it has yet to change, as changed copies.
type step func(*store.Snapshot) iter.Seq[cluster.Object]

var (
	// openingSteps run under each new leader while the upgrade is unfinished.
	openingSteps = []step{findUnacceptedVariables, recordReplacedData, forgetReplacedData, markEarlierRules}
	// finishingSteps are numbered from 1 by [cluster.Swarm.NextMigration].
	finishingSteps = []step{removeVersionLabels, recordBorrowers, storeLocks, forgetFormerServices, forgetRemovedGuards}
)

// Open migrates the records as far as the release before can read them, or goes on with an interrupted
// [FinishUpgrade]. It shuts out the managers that are older than that release.
func Open(ctx context.Context, records *store.Store) error {
	sw := records.Snapshot().Swarm()
	switch {
	case sw == nil || sw.NeedsNewerVersion():
		return nil
	case sw.Level == cluster.Level:
		return runFinishingSteps(ctx, records)
	}

	if err := runSteps(ctx, records, openingSteps); err != nil || sw.Level == cluster.PreviousLevel {
		return err
	}
	return setProgress(ctx, records, cluster.PreviousLevel, 0)
}

// FinishUpgrade migrates the records to this release's level. Every manager must run this release.
func FinishUpgrade(ctx context.Context, records *store.Store) error {
	if err := Open(ctx, records); err != nil {
		return err
	}
	if sw := records.Snapshot().Swarm(); sw == nil || sw.Level >= cluster.Level {
		return nil
	}

	// The level rises first, so that the release before never meets a record that these steps have changed.
	if err := setProgress(ctx, records, cluster.Level, 1); err != nil {
		return err
	}
	return runFinishingSteps(ctx, records)
}

// Rehearse changes the records of a fork as [FinishUpgrade] would, but leaves the swarm's own record as it is.
func Rehearse(ctx context.Context, fork *store.Store) error {
	if fork.Snapshot().Swarm().Level < cluster.Level {
		if err := runSteps(ctx, fork, openingSteps); err != nil {
			return err
		}
	}
	return runSteps(ctx, fork, finishingSteps)
}

// ReadBackup is [store.ReadBackup] for a backup of any release. The store that it returns commits its own writes.
func ReadBackup(ctx context.Context, backup io.Reader) (*store.Store, error) {
	records, err := store.ReadBackup(backup)
	if err != nil {
		return nil, err
	}

	store.NewLocal(records)
	if err := FinishUpgrade(ctx, records); err != nil {
		return nil, fmt.Errorf("migrating the backup's cluster state: %w", err)
	}
	return records, nil
}

func runFinishingSteps(ctx context.Context, records *store.Store) error {
	for number := records.Snapshot().Swarm().NextMigration; number != 0; {
		if err := runStep(ctx, records, finishingSteps[number-1]); err != nil {
			return err
		}

		number = (number + 1) % (len(finishingSteps) + 1)
		if err := setProgress(ctx, records, cluster.Level, number); err != nil {
			return err
		}
	}
	return nil
}

func runSteps(ctx context.Context, records *store.Store, steps []step) error {
	for _, s := range steps {
		if err := runStep(ctx, records, s); err != nil {
			return err
		}
	}
	return nil
}

// runStep writes what a step yields, in as many entries as that takes.
func runStep(ctx context.Context, records *store.Store, s step) error {
	for size := maxEntrySize; size >= maxEntrySize; {
		_, err := records.Update(ctx, func(tx *store.Tx) error {
			size = 0
			for record := range s(tx.Snapshot) {
				encoded, err := store.Marshal(record)
				if err != nil {
					return err
				}

				tx.Write(chooseWrite(record))
				size += len(encoded)
				if size >= maxEntrySize {
					break
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func chooseWrite(record cluster.Object) store.Change {
	switch {
	case record.GetMeta().Version.Index == 0:
		return store.Create(record)
	case record.Kind() == cluster.KindEdge: // steps change its state too
		return store.PutBoth(record)
	}
	return store.PutSpec(record)
}

func setProgress(ctx context.Context, records *store.Store, level, nextStep int) error {
	_, err := records.Update(ctx, func(tx *store.Tx) error {
		sw := cluster.ShallowCopy(tx.Swarm())
		sw.Level, sw.NextMigration = max(sw.Level, level), nextStep
		tx.Write(store.PutState(sw))
		return nil
	})
	return err
}

// editAll calls edit with a deep copy of each record of a kind, and yields those that it changes.
func editAll[T cluster.Object](snap *store.Snapshot, edit func(T) (isChanged bool)) iter.Seq[cluster.Object] {
	return func(yield func(cluster.Object) bool) {
		for stored := range store.List[T](snap) {
			if record := stored.Clone().(T); edit(record) && !yield(record) {
				return
			}
		}
	}
}
