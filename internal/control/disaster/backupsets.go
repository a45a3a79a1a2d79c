package disaster

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// ChooseSets applies [cluster.ChooseBackupSet] to the volumes of each task. It returns, by a volume's ID, the end to
// pass to [ChooseBackup].
func ChooseSets(
	snap *store.Snapshot, volumes []*cluster.Volume, backups map[string][]cluster.Backup, end time.Time,
) (ends map[string]time.Time, warnings []string) {
	ends = map[string]time.Time{}
	for _, first := range volumes {
		if _, isChosen := ends[first.ID]; isChosen {
			continue
		}

		group := cluster.ListCompanions(first, volumes, areSavedTogether)
		var series []cluster.BackupSeries
		for _, v := range group {
			own := selectBackups(backups, v.ID) // the search may ask once for each backup
			last := func(end time.Time) cluster.Backup { return ChooseBackup(snap, v, own, end).Backup }
			series = append(series, cluster.BackupSeries{Volume: v.Name, Last: last})
		}

		setEnd, warning := cluster.ChooseBackupSet(series, end)
		for _, v := range group {
			ends[v.ID] = setEnd
		}
		if warning != "" && !slices.Contains(warnings, warning) { // replicas have volumes of the same names
			warnings = append(warnings, warning)
		}
	}
	return ends, warnings
}

func areSavedTogether(a, b *cluster.Volume) bool {
	return a.Settings.Backup.SharesSnapshot(b.Settings.Backup) && SharesUser(a, b)
}

// SharesUser reports whether one replica has run with both volumes.
func SharesUser(a, b *cluster.Volume) bool {
	for _, user := range a.Users {
		isSame := func(other cluster.VolumeUser) bool {
			return other.Service == user.Service && other.Slot == user.Slot
		}
		if slices.ContainsFunc(b.Users, isSame) {
			return true
		}
	}
	return false
}

// selectBackups returns the backups of one volume, by their repository.
func selectBackups(backups map[string][]cluster.Backup, volumeID string) map[string][]cluster.Backup {
	own := map[string][]cluster.Backup{}
	for place, list := range backups {
		for _, b := range list {
			if b.VolumeID == volumeID {
				own[place] = append(own[place], b)
			}
		}
	}
	return own
}

// chooseBackups adds the volumes with their backups to the plan.
func chooseBackups(
	snap *store.Snapshot, plan *cluster.RestorePlan, volumes []*cluster.Volume, backups map[string][]cluster.Backup,
) {
	// A volume that its service no longer mounts must not hold the others back.
	isLeftBehind := func(v *cluster.Volume) bool {
		return len(homes.Uses(snap, v)) == 0 && slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool {
			_, exists := snap.ServiceByName(u.Service)
			return exists
		})
	}

	ends, warnings := ChooseSets(snap, slices.DeleteFunc(slices.Clone(volumes), isLeftBehind), backups, plan.At)
	plan.Warnings = append(plan.Warnings, warnings...)
	for _, v := range volumes {
		plan.Volumes = append(plan.Volumes, ChooseBackup(snap, v, backups, cmp.Or(ends[v.ID], plan.At)))
	}
}
