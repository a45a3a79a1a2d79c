package homes

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// unsavedByRedis is what every copy of its volume lacks. By default, Redis saves a single change after an hour.
const unsavedByRedis = "what Redis has not saved, which without appendonly can be an hour's writes"

var (
	databaseImage = regexp.MustCompile(`postgres|postgis|pgvector|timescale|mysql|mariadb|mongo|redis|valkey`)
	redisImage    = regexp.MustCompile(`^(redis|redis-stack|redis-stack-server|valkey)$`)
)

// IsDatabase reports whether a service has the image of a well-known database, or has listened on the port of one.
func IsDatabase(snap *store.Snapshot, svc *cluster.Service) bool {
	hasDatabasePort := func(t *cluster.Task) bool {
		return slices.ContainsFunc(t.ListServedPorts(), cluster.IsDatabasePort)
	}
	return databaseImage.MatchString(path.Base(cluster.Repository(cluster.ImageOf(&svc.Spec)))) ||
		slices.ContainsFunc(slices.Collect(snap.TasksByService(svc.ID)), hasDatabasePort)
}

// runsRedis reports whether a task listens on the port of Redis and its forks, whatever their images are called.
func runsRedis(t *cluster.Task) bool { return t.Serves(6379) }

// IsRedisWithoutLog reports whether a service runs Redis, and has no sign of the append-only file. A configuration file
// may turn that on, so a command that names one is given the benefit of the doubt.
func IsRedisWithoutLog(snap *store.Snapshot, svc *cluster.Service) bool {
	c := svc.Spec.TaskTemplate.ContainerSpec
	if c == nil {
		return false
	}

	settings := strings.ToLower(strings.Join(slices.Concat(c.Command, c.Args, c.Env), " "))
	if strings.Contains(settings, "appendonly yes") || strings.Contains(settings, ".conf") {
		return false
	}

	// Bitnami's images turn the file on by default.
	image := cluster.Repository(cluster.ImageOf(&svc.Spec))
	if strings.Contains(image, "bitnami") && !strings.Contains(settings, "aof_enabled=no") {
		return false
	}

	return redisImage.MatchString(path.Base(image)) ||
		slices.ContainsFunc(slices.Collect(snap.TasksByService(svc.ID)), runsRedis)
}

// listWriters returns the tasks of [Uses] that can write to the volume, and whose service matches.
func listWriters(
	snap *store.Snapshot, v *cluster.Volume, matches func(*store.Snapshot, *cluster.Service) bool,
) []*cluster.Task {
	return slices.DeleteFunc(Uses(snap, v), func(t *cluster.Task) bool {
		svc, exists := snap.ServiceByName(t.ServiceName)
		return !exists || !slices.Contains(selectNames(t, cluster.HoldsData), v.Name) || !matches(snap, svc)
	})
}

// DescribeUnsavedWrites returns which confirmed writes a backup of the volume lacks, as a predicate, or "".
func DescribeUnsavedWrites(snap *store.Snapshot, v *cluster.Volume) string {
	// A command before the backup can make Redis save.
	if v.Settings.Backup.Before != "" || len(listWriters(snap, v, IsRedisWithoutLog)) == 0 {
		return ""
	}
	return "lacks " + unsavedByRedis
}

// DescribeSplitBackup names the other volumes of a database whose latest backups show another moment than the volume's,
// or returns "".
func DescribeSplitBackup(snap *store.Snapshot, v *cluster.Volume) string {
	if !v.Settings.Backup.SavesSnapshot() {
		return ""
	}

	var others []string
	for _, t := range listWriters(snap, v, IsDatabase) {
		for _, name := range selectNames(t, cluster.HoldsData) {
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
