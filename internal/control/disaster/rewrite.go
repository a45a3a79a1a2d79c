package disaster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/drill"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/volume/homes"
)

// changesPerEntry keeps a write within the store's limit.
const changesPerEntry = 500

// FindPlace returns the record of the place that a user has opened, or nil. It may have moved since.
func FindPlace(snap *store.Snapshot, given cluster.BackupAccess) (found *cluster.BackupPlace) {
	rank := func(p *cluster.BackupPlace) int {
		return slices.Index([]bool{
			p.Spec.Address == given.Address, p.Password == given.Password && p.Cover.Records,
			p.Password == given.Password, true,
		}, true)
	}

	for p := range store.List[*cluster.BackupPlace](snap) {
		if found == nil || rank(p) < rank(found) {
			found = p
		}
	}
	return found
}

// RecordVolumes makes the records of a backup writable, and adds the volumes with which tasks had only just begun to
// run. Without a record, the next task would start empty.
func RecordVolumes(ctx context.Context, records *store.Store) error {
	store.NewLocal(records)
	volumes, _ := homes.Unrecorded(records.Snapshot())

	var changes []store.Change
	for _, v := range volumes {
		if v.ID != "" {
			changes = append(changes, store.PutSpec(v))
			continue
		}

		v.ID = fmt.Sprintf("%x", sha256.Sum256([]byte(v.Home+v.Name)))[:25] // the same for the plan and the restore
		changes = append(changes, store.Create(v))
	}
	return write(ctx, records, changes)
}

// Rewrite changes the records after [RecordVolumes] into those with which the restore begins. given is how the user
// has reached the place.
func Rewrite(ctx context.Context, records *store.Store, r *cluster.Restore, given cluster.BackupAccess) error {
	snap := records.Snapshot()
	sw := snap.Swarm().Clone().(*cluster.Swarm)
	sw.Restore = r
	pauses, _ := pauseUpdates(snap, &r.RestorePlan)
	if r.Drill {
		sw.ID = cluster.NewID() // certificates name it, so the nodes of the two swarms refuse each other
	}

	err := write(ctx, records, slices.Concat([]store.Change{store.PutBoth(sw)}, endPreviews(snap), pauses,
		dropDNSAdvice(snap),
		service.RecordHostnames(snap), // a backup of an older version has them only in its tasks
		removeNodes(snap), removeTasks(snap), detachVolumes(snap, r), detachImages(snap), renewPlaces(snap, r, given)))
	if err != nil {
		return err
	}

	// This is a write of its own, because the one above may have changed the same services.
	if err := write(ctx, records, idle.WakeAfterRestore(records.Snapshot())); err != nil {
		return err
	}

	var dropped []store.Change
	for _, kind := range cluster.Kinds() {
		if kind == cluster.KindAlert || kind == cluster.KindNotice || r.Drill && !drill.Keeps(kind) {
			for o := range records.Snapshot().OfKind(kind) {
				dropped = append(dropped, store.Delete(o))
			}
		}
	}
	return write(ctx, records, dropped)
}

func write(ctx context.Context, records *store.Store, changes []store.Change) error {
	for some := range slices.Chunk(changes, changesPerEntry) {
		_, err := records.Update(ctx, func(tx *store.Tx) error {
			for _, c := range some {
				tx.Write(c)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("preparing the backup's cluster state: %w", err)
		}
	}
	return nil
}

// endPreviews has the previews removed, whose volumes have no backups.
func endPreviews(snap *store.Snapshot) (changes []store.Change) {
	for stored := range store.List[*cluster.Preview](snap) {
		p := cluster.ShallowCopy(stored)
		p.State = cluster.PreviewEnding
		changes = append(changes, store.PutSpec(p))
	}
	return changes
}

// dropDNSAdvice removes the results of the certificates' DNS checks, which name the old swarm's address. A drill never
// repeats those checks.
func dropDNSAdvice(snap *store.Snapshot) (changes []store.Change) {
	for stored := range store.List[*cluster.Certificate](snap) {
		if stored.Problem != "" && stored.RetryAt.IsZero() { // otherwise it explains the wait after a failed order
			c := cluster.ShallowCopy(stored)
			c.Problem = ""
			changes = append(changes, store.PutSpec(c))
		}
	}
	return changes
}

// removeNodes shuts the old nodes out. The planners release their claims.
func removeNodes(snap *store.Snapshot) (changes []store.Change) {
	for n := range store.List[*cluster.Node](snap) {
		tombstone := &cluster.Claim{ID: cluster.ClaimRemoved(n.ID), Owner: n.ID, OwnerName: n.Description.Hostname}
		changes = append(changes, store.Delete(n), store.Create(tombstone))
	}
	return changes
}

// removeTasks makes the services that ran start afresh, whatever their restart policy. The ended tasks of jobs, steps
// and finished services stay, or a migration would run again.
func removeTasks(snap *store.Snapshot) (changes []store.Change) {
	restarts := map[string]bool{}
	for t := range store.List[*cluster.Task](snap) {
		svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
		if !ok || !t.Ended() && !t.IsSide() && !cluster.IsJob(&svc.Spec) {
			restarts[t.ServiceID] = true
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		if !t.Ended() || restarts[t.ServiceID] && !t.IsSide() {
			changes = append(changes, store.Delete(t))
		} else if t.Data == "" && homes.HasVolumes(&t.Spec) {
			marked := cluster.ShallowCopy(t)
			marked.Data = cluster.DataSuperseded
			changes = append(changes, store.PutSpec(marked))
		}
	}
	return changes
}

// detachVolumes leaves each volume with its old home alone, so that it counts as lost.
func detachVolumes(snap *store.Snapshot, r *cluster.Restore) (changes []store.Change) {
	planned := map[string]cluster.RestoreVolume{}
	for _, p := range r.Volumes {
		planned[p.ID] = p
	}

	for stored := range store.List[*cluster.Volume](snap) {
		if !homes.HoldsData(stored) || snap.PreviewOf(stored) != nil {
			changes = append(changes, store.Delete(stored))
			continue
		}

		v, p := cluster.ShallowCopy(stored), planned[stored.ID]
		v.CopyOn, v.Former, v.Reports = nil, nil, nil
		v.Moving, v.LastMove, v.Stuck, v.LostAt = nil, nil, "", time.Time{}
		v.Epoch, v.BackupRequests = max(v.Epoch, p.LastEpoch), cluster.BackupRequests{}

		// The restore is that backup's test. Nothing is pruned before the next one.
		restored := cluster.BackupOutcome{At: p.Backup.At}
		v.FormerBackup = cluster.BackupState{
			Place:  p.Place,
			ID:     p.Backup.ID,
			Saved:  restored,
			Tested: restored,
			Pruned: restored,
		}
		changes = append(changes, store.PutBoth(v))
	}
	return changes
}

// detachImages makes the swarm ask all its nodes for each image.
func detachImages(snap *store.Snapshot) (changes []store.Change) {
	for stored := range store.List[*cluster.Image](snap) {
		img := cluster.ShallowCopy(stored)
		img.Keepers, img.Holders, img.Failures = nil, nil, nil
		changes = append(changes, store.PutBoth(img))
	}
	return changes
}

// renewPlaces gives all places the new generation, and the one with the records the address and key that work now.
func renewPlaces(snap *store.Snapshot, r *cluster.Restore, given cluster.BackupAccess) (changes []store.Change) {
	opened := FindPlace(snap, given)
	for stored := range store.List[*cluster.BackupPlace](snap) {
		p := cluster.ShallowCopy(stored)
		p.Generation, p.Saves = r.Generation, cluster.SwarmSaves{}
		if stored == opened && given.Address != p.Spec.Address {
			p.Protections = nil
		}
		if stored == opened {
			p.Spec.Address, p.Spec.HostKey = given.Address, given.HostKey
			p.Spec.AppendOnly = p.Spec.AppendOnly && given.UsesREST()
			p.Saves.Images.ID = r.Images.ID // until the nodes have them all
		}

		switch {
		case stored != opened, given.Key == snap.SecretText(p.Spec.KeySecret):
		case given.Key == "":
			p.Spec.KeySecret = ""
		default: // services may use the old secret too
			p.Spec.KeySecret = fmt.Sprintf("%.40s-key-%d", p.Spec.Name, r.Generation)
			changes = append(changes, createSecret(p.Spec.KeySecret, given.Key)...)
		}

		changes = append(changes, store.PutBoth(p))
	}
	return changes
}

func createSecret(name, value string) []store.Change {
	s := &cluster.Secret{}
	s.ID, s.Spec.Name = cluster.NewID(), name
	return []store.Change{
		store.Create(s),
		store.Create(&cluster.SecretData{ID: s.ID, Data: []byte(value)}),
		store.Create(&cluster.Claim{ID: cluster.ClaimName(cluster.KindSecret, name), Owner: s.ID, OwnerName: name}),
	}
}
