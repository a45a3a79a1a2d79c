package swarmbackup

import (
	"context"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/restic"
)

const (
	// probeInterval keeps the probes at a few hundred small requests a day.
	probeInterval = time.Hour
	// recheckInterval follows a probe that has found a lapse, or nothing. It is shorter than the alert's delay, so an
	// alert needs two probes.
	recheckInterval = 5 * time.Minute
)

// isWatched reports whether the leader probes a repository's protections.
func isWatched(snap *store.Snapshot, p *cluster.BackupPlace) bool {
	return restic.MayHaveProtections(snap.BackupAccess(p))
}

// watchProtections keeps a repository's [cluster.BackupPlace.Protections] current, until ctx is done or it is no
// longer watched.
func (j Job) watchProtections(ctx context.Context, name string) {
	var due time.Time
	var probed cluster.BackupAccess
	var probedVersion uint64
	for ctx.Err() == nil {
		snap := j.Store.Snapshot()
		p, ok := store.Get[*cluster.BackupPlace](snap, name)
		if !ok || !isWatched(snap, p) {
			return
		}

		access := snap.BackupAccess(p)
		hasChanged := access != probed || p.Version.Index != probedVersion
		if hasChanged || !time.Now().Before(due) {
			probed, probedVersion = access, p.Version.Index
			due = time.Now().Add(j.probe(ctx, p, access))
		}

		select {
		case <-wait.Tick(checkInterval):
		case <-ctx.Done():
		}
	}
}

// probe records what a repository's server answers, and returns the time until the next probe.
func (j Job) probe(ctx context.Context, probed *cluster.BackupPlace, access cluster.BackupAccess) time.Duration {
	answers := j.Places.ProbeProtections(ctx, access)
	protections := restic.UpdateProtections(probed.Protections, answers)

	if !slices.Equal(protections, probed.Protections) {
		if err := j.recordProtections(ctx, probed, protections); err != nil {
			j.Log.Warn("cannot record a backup repository's protection", "place", access.Name, "error", err)
			return recheckInterval
		}
	}

	hasLapse := slices.ContainsFunc(protections, func(p cluster.BackupProtection) bool { return p.Lapse != "" })
	if hasLapse || len(answers) == 0 {
		return recheckInterval
	}
	return probeInterval
}

// recordProtections writes nothing if the repository's settings have changed since the probe. Another probe follows.
func (j Job) recordProtections(
	ctx context.Context, probed *cluster.BackupPlace, protections []cluster.BackupProtection,
) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	_, err := j.Store.Update(ctx, func(tx *store.Tx) error {
		stored, ok := store.Get[*cluster.BackupPlace](tx.Snapshot, probed.Spec.Name)
		if ok && stored.Version == probed.Version {
			p := cluster.ShallowCopy(stored)
			p.Protections = protections
			tx.Write(store.PutState(p))
		}
		return nil
	})
	return err
}
