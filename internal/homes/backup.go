package homes

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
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

	home, _ := store.Get[*cluster.Node](snap, v.Home)
	if err := CheckVersion(home); err != nil {
		return "gets no backups: " + err.Error()
	}

	switch due, ref := v.Settings.Backup.Due(state), Ref(snap, v); {
	case state.Saved.Err != "":
		return fmt.Sprintf("cannot be backed up to %s. On %s: %s", state.Place, Hostname(snap, v.Home), state.Saved.Err)
	case !due.IsZero() && now.Sub(due) > backupSlack:
		return fmt.Sprintf("still lacks the backup that was due at %s. To see why: shoal volume backup %s",
			due.UTC().Format(time.RFC3339), ref)
	case state.Tested.Err != "":
		return fmt.Sprintf("failed its restore test: %s. To repeat it: shoal volume backup %s", state.Tested.Err, ref)
	case state.Pruned.Err != "":
		return fmt.Sprintf("has old backups in %s that cannot be deleted: %s", state.Place, state.Pruned.Err)
	}

	return ""
}
