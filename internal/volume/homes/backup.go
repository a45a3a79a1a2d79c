package homes

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// backupSlack is how long after its time a backup counts as overdue.
const backupSlack = 6 * time.Hour

// awaitsRestore reports whether a restore is running, or has failed to give the volume its first data.
func awaitsRestore(v *cluster.Volume) bool {
	restores := func(m *cluster.VolumeMove) bool { return m != nil && m.Source == cluster.SourceBackup }
	return restores(v.Moving) || v.Epoch == 1 && restores(v.LastMove)
}

// describeLackOfBackups returns what is wrong with the volume's backups, or "". It does not count on the home to
// report a failure.
func describeLackOfBackups(snap *store.Snapshot, v *cluster.Volume, now time.Time) string {
	state := v.BackupState()
	if state.Place == "" {
		return ""
	}

	if straying := describeStraying(snap, v); straying != "" {
		return straying
	}

	switch due, ref := v.Settings.Backup.Due(state), Ref(snap, v); {
	case v.HoldsDump:
		return "gets no backups, which would overwrite its restored dump. Load it, then: shoal volume backup " + ref
	case state.Saved.Err != "":
		return fmt.Sprintf("cannot be backed up to %s. On %s: %s", state.Place, Hostname(snap, v.Home), state.Saved.Err)
	case !state.Paused && !due.IsZero() && now.Sub(due) > backupSlack:
		return fmt.Sprintf("still lacks the backup that was due at %s. To see why: shoal volume backup %s",
			due.UTC().Format(time.RFC3339), ref)
	case state.Tested.Err != "":
		return fmt.Sprintf("failed its restore test: %s. To repeat it: shoal volume backup %s", state.Tested.Err, ref)
	case state.Pruned.Err != "":
		return fmt.Sprintf("has old backups in %s that cannot be deleted: %s", state.Place, state.Pruned.Err)
	}

	return ""
}

// laterHome returns the node that is said to have data of an epoch after the record's, or "". A node that has such
// data knows better than one that has given it away.
func laterHome(v *cluster.Volume) string {
	for _, node := range v.Nodes() {
		if v.Reports[node].LaterOn == node {
			return node
		}
	}
	return v.Reports[v.Home].LaterOn
}

func describeLaterHome(snap *store.Snapshot, v *cluster.Volume) string {
	node := "NODE" // it has joined since
	if _, member := store.Get[*cluster.Node](snap, laterHome(v)); member {
		node = Hostname(snap, laterHome(v))
	}

	return fmt.Sprintf("has moved since the cluster state was saved. Scale its services to 0, then: "+
		"shoal volume adopt %s %s && shoal volume forget %s", node, v.Name, v.ID)
}

// Predecessor returns the record that has lost track of the named volume on a node, or nil. Either it is older than
// the data's move there, or the machine has become a new node.
func Predecessor(snap *store.Snapshot, n *cluster.Node, name string) *cluster.Volume {
	for v := range snap.VolumesByName(name) {
		if laterHome(v) == n.ID || !IsUpFor(snap, v.Home, v.ID) && Hostname(snap, v.Home) == n.Description.Hostname {
			return v
		}
	}
	return nil
}

// PlaceForAll returns the place that takes every volume without another choice, or nil.
func PlaceForAll(snap *store.Snapshot) *cluster.BackupPlace {
	for p := range store.List[*cluster.BackupPlace](snap) {
		if p.Cover.All {
			return p
		}
	}
	return nil
}

// IsLeftOut reports whether a user has chosen that the volume gets no backups.
func IsLeftOut(v *cluster.Volume) bool {
	return v.Settings.Backup.Place == "" && (v.Declared[cluster.LabelBackup] != "" || v.DefaultPlace != "")
}

// NightlyDue returns when the backup of the records or images is due that follows the one at the given time.
func NightlyDue(last time.Time) time.Time {
	nightly := cluster.BackupSettings{Schedule: cluster.DefaultBackupSchedule}
	return nightly.Due(cluster.BackupState{Saved: cluster.BackupOutcome{At: last}})
}

// DescribeLapse returns why the backup of the records or images has failed or is late, or "".
func DescribeLapse(o cluster.BackupOutcome, now time.Time) string {
	if due := NightlyDue(o.At); o.Err == "" && !due.IsZero() && now.Sub(due) > backupSlack {
		return "a backup was due at " + due.UTC().Format(time.RFC3339)
	}
	return o.Err
}
