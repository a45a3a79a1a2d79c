package homes

import (
	"fmt"
	"path"
	"regexp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

var databaseImage = regexp.MustCompile(`postgres|postgis|pgvector|timescale|mysql|mariadb|mongo|redis|valkey`)

// IsDatabase reports whether a service has the image of a well-known database, or has listened on the port of one.
func IsDatabase(snap *store.Snapshot, svc *cluster.Service) bool {
	hasDatabasePort := func(t *cluster.Task) bool {
		return slices.ContainsFunc(t.ListServedPorts(), cluster.IsDatabasePort)
	}
	return databaseImage.MatchString(path.Base(cluster.Repository(cluster.ImageOf(&svc.Spec)))) ||
		slices.ContainsFunc(slices.Collect(snap.TasksByService(svc.ID)), hasDatabasePort)
}

// DescribeSplitBackup names the other volumes of a database whose latest backups show another moment than the volume's,
// or returns "".
func DescribeSplitBackup(snap *store.Snapshot, v *cluster.Volume) string {
	if !v.Settings.Backup.SavesSnapshot() {
		return ""
	}

	var others []string
	for _, t := range Uses(snap, v) {
		names := selectNames(t, cluster.HoldsData)
		svc, exists := snap.ServiceByName(t.ServiceName)
		if !exists || !slices.Contains(names, v.Name) || !IsDatabase(snap, svc) {
			continue
		}

		for _, name := range names {
			other, exists := snap.VolumeAt(v.Home, name)
			if !exists || !other.Settings.Backup.SavesSnapshot() || slices.Contains(others, name) {
				continue
			}

			if !other.BackupState().Saved.At.Equal(v.BackupState().Saved.At) {
				others = append(others, name)
			}
		}
	}

	if len(others) == 0 {
		return ""
	}
	return "saved at another moment than " + text.List(others) + ": a database that spans them may not start"
}

// warnOfSplitBackups warns if the volumes of a database have different schedules, and so are saved at two moments.
func warnOfSplitBackups(snap *store.Snapshot, svc *cluster.Service) []string {
	var names []string
	schedules := map[string]bool{}
	for name, m := range Mounts(NextTask(svc, 1)) {
		labels := cluster.SettingLabels(m)
		backup := foreseeSettings(snap, svc, name, labels).Backup
		if all := PlaceForAll(snap); all != nil && backup.Place == "" && !cluster.DeclinesBackups(labels) {
			backup.Place, backup.Schedule = all.Spec.Name, cluster.DefaultBackupSchedule
		}

		if cluster.HoldsData(m) && backup.SavesSnapshot() && !slices.Contains(names, name) {
			names, schedules[backup.Schedule] = append(names, name), true
		}
	}

	if len(schedules) < 2 || !IsDatabase(snap, svc) {
		return nil
	}
	return []string{fmt.Sprintf("%s has different backup schedules for %s, and a database that spans them may not "+
		"start from its backups: give them the same schedule in %s",
		svc.Spec.Name, text.List(names), cluster.LabelBackup)}
}
