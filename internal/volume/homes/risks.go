package homes

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Warnings tells a user who deploys the service where its volumes are less protected than their settings suggest.
func Warnings(snap *store.Snapshot, svc *cluster.Service) (warnings []string) {
	if !HasVolumes(&svc.Spec.TaskTemplate) {
		return nil
	}

	var records []*cluster.Volume
	for v := range store.List[*cluster.Volume](snap) {
		if MountsVolume(svc, v) {
			records = append(records, v)
		}
	}

	if svc.FollowsData(snap.Swarm()) {
		return append(warnOfPartialCopies(svc, records), warnOfSplitBackups(snap, svc)...)
	}

	for _, v := range records {
		if straysFrom(snap, svc, v) && (v.Settings.Backup.Place != "" || v.Settings.Copies > 0) {
			warnings = append(warnings, fmt.Sprintf("%s is not tied to the node of volume %s, "+
				"whose replicas and backups go stale once a task runs on another node", svc.Spec.Name, v.Name))
		}
	}

	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// warnOfPartialCopies warns if only some of the service's volumes have copies, by their labels or else their records.
func warnOfPartialCopies(svc *cluster.Service, records []*cluster.Volume) []string {
	var copied, uncopied []string
	for name, m := range Mounts(NextTask(svc, 1)) {
		labels := cluster.SettingLabels(m)
		var settings cluster.VolumeSettings
		_ = settings.Apply(labels) // validated with the spec

		hasCopies := slices.ContainsFunc(records, func(v *cluster.Volume) bool {
			unchanged := v.Declared[cluster.LabelCopies] == labels[cluster.LabelCopies]
			return v.Name == name && v.Settings.Copies > 0 && unchanged
		})
		isExternal := slices.ContainsFunc(records, func(v *cluster.Volume) bool {
			return v.Name == name && v.HomeReport().External
		})

		switch {
		case settings.Copies > 0 || hasCopies:
			copied = append(copied, name)
		case labels[cluster.LabelCopies] == "" && !isExternal:
			uncopied = append(uncopied, name)
		}
	}

	uncopied = slices.DeleteFunc(uncopied, func(name string) bool { return slices.Contains(copied, name) })
	if len(copied) == 0 || len(uncopied) == 0 {
		return nil
	}

	slices.Sort(uncopied)
	return []string{fmt.Sprintf("%s has replicas of %s but not of %s, and a recovery needs all of a task's volumes: "+
		"give each the label %s (0 if you can do without it)",
		svc.Spec.Name, copied[0], strings.Join(slices.Compact(uncopied), ", "), cluster.LabelCopies)}
}

// WarnOfEndedReplication names the volumes whose replicas or automatic failover end, because a service's new spec
// lacks their labels. A rollback to a revision from before the labels does that, and nobody has asked for it.
func WarnOfEndedReplication(snap *store.Snapshot, svc, old *cluster.Service) (warnings []string) {
	for _, name := range Names(NextTask(old, 1)) {
		for v := range snap.VolumesByName(name) {
			if !MountsVolume(svc, v) {
				continue
			}

			isDropped := func(key string) bool {
				isDeclaredBy := func(t *cluster.Task) bool { return declaresSetting(t, name, key) }
				others := slices.DeleteFunc(Uses(snap, v), func(t *cluster.Task) bool { return t.ServiceID == svc.ID })
				remaining := append(others, NextTask(svc, 1))
				return isDeclaredBy(NextTask(old, 1)) && !slices.ContainsFunc(remaining, isDeclaredBy)
			}

			var ended []string
			losesCopies := v.Settings.Copies > 0 && isDropped(cluster.LabelCopies)
			if losesCopies {
				ended = append(ended, "its replicas")
			}
			if v.Settings.RecoverAfter > 0 && (losesCopies || isDropped(cluster.LabelRecoverAfter)) {
				ended = append(ended, "its automatic failover")
			}
			if len(ended) > 0 {
				warnings = append(warnings, fmt.Sprintf("volume %s loses %s, because the labels are gone: "+
					"to undo that, deploy the labels again", name, strings.Join(ended, " and ")))
			}
		}
	}
	return slices.Compact(warnings)
}

func declaresSetting(t *cluster.Task, volume, key string) bool {
	for name, m := range Mounts(t) {
		if name == volume && cluster.SettingLabels(m)[key] != "" {
			return true
		}
	}
	return false
}

// straysFrom reports whether the service may write to the volume's name on another node than its home. One that never
// ran with the data, such as a global one, does not count while another service follows it.
func straysFrom(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) bool {
	if svc.FollowsData(snap.Swarm()) || !MountsVolume(svc, v) {
		return false
	}

	hasRun := slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool { return u.Service == svc.Spec.Name })
	return hasRun || len(Uses(snap, v)) == 0
}

// describeStraying returns why the volume's copies and backups may not be of the data that is in use, or "".
func describeStraying(snap *store.Snapshot, v *cluster.Volume) string {
	for svc := range store.List[*cluster.Service](snap) {
		if straysFrom(snap, svc, v) {
			return fmt.Sprintf("may be stale, since %[1]s mounts it without volume affinity. To change that: "+
				"shoal service update --data follow %[1]s", svc.Spec.Name)
		}
	}
	return ""
}

// describeFutileCopies returns why no copy could take over from the home without force, or "".
func describeFutileCopies(snap *store.Snapshot, v *cluster.Volume) string {
	const verdict = "is not ready for a recovery: "
	if v.Settings.Copies == 0 || len(v.CopyOn) == 0 || IsScaledAway(snap, v) && isLeftOver(snap, v) {
		return ""
	}

	names := []string{v.Name}
	for _, t := range Uses(snap, v) {
		for _, name := range Names(t) {
			other, ok := snap.VolumeAt(v.Home, name)
			if !ok || !HoldsData(other) {
				continue
			}

			if other.Settings.Copies == 0 && other.Declared[cluster.LabelCopies] == "" {
				return fmt.Sprintf(verdict+"%s also uses %s, which has no replicas. To add one: "+
					"shoal volume update --copies 1 %s", t.ServiceName, name, Ref(snap, other))
			}
			names = append(names, name)
		}
	}

	candidates := slices.DeleteFunc(slices.Clone(v.CopyOn), func(id string) bool { return v.Reports[id].IsObstructed })
	if len(candidates) == 0 {
		return fmt.Sprintf(verdict+"its replica is on %s, where a volume of that name or its disk has other files. "+
			"Move those files elsewhere, or unmount the disk", Hostname(snap, v.CopyOn[0]))
	}

	var obstacle *cluster.Volume
	for _, id := range candidates {
		obstacle = findObstacle(snap, id, names)
		if obstacle == nil {
			return ""
		}
	}

	wayOut := "Add a node that can keep the volume replica"
	if isLeftOver(snap, obstacle) {
		wayOut = "No task uses that: " + describeClearing(snap, obstacle)
	}
	return fmt.Sprintf(verdict+"its replica is on %s, which has another volume named %s. %s",
		Hostname(snap, obstacle.Home), obstacle.Name, wayOut)
}

// findObstacle returns a volume that has one of the names on the node, which [Group.CheckVacancy] refuses, or nil.
func findObstacle(snap *store.Snapshot, nodeID string, names []string) *cluster.Volume {
	for _, name := range names {
		if v, ok := snap.VolumeAt(nodeID, name); ok {
			return v
		}
	}
	return nil
}

// describeFutileLease returns why the volume would not be recovered although its settings ask for that, or "".
func describeFutileLease(snap *store.Snapshot, v *cluster.Volume) string {
	const verdict = "will not recover by itself: "
	if v.Settings.RecoverAfter == 0 {
		return ""
	}

	for _, t := range Uses(snap, v) {
		for _, name := range Names(t) {
			if other, ok := snap.VolumeAt(v.Home, name); ok && HoldsData(other) && other.Settings.RecoverAfter == 0 {
				return fmt.Sprintf(verdict+"%s also uses %s, which needs --recover-after too", t.ServiceName, name)
			}
		}

		svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
		mayRun := func(id string) bool { return !mustLeave(snap, svc, id) && findObstacle(snap, id, Names(t)) == nil }
		if !slices.ContainsFunc(v.CopyOn, mayRun) {
			return verdict + "no node with a volume replica may run " + t.ServiceName
		}
	}

	if !v.IsLeased() && len(CopyNodes(v)) > 0 {
		return verdict + Hostname(snap, v.Home) + " has not confirmed the lease. If that lasts, see its log"
	}

	return ""
}
