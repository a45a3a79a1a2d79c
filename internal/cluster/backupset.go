package cluster

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/text"
)

// maxSetAge is how much older than a volume's newest backup a set may be that passes over several of its backups.
const maxSetAge = 48 * time.Hour

// BackupSeries stands for the backups of one volume.
type BackupSeries struct {
	Volume string
	// Last returns the backup that a restore would take before end, which may be zero, or a zero backup.
	Last func(end time.Time) Backup
}

// ChooseBackupSet returns the time before which the backups of a task's volumes count, so that all show one moment.
// They are uploaded in turn, so a node that is lost meanwhile leaves newest backups from which a database cannot start.
//
// It returns end itself if there is no such moment, or only an old one: a volume whose backups have failed for a month
// must not cost the others that month. The warning is "" if the newest backups match.
func ChooseBackupSet(volumes []BackupSeries, end time.Time) (setEnd time.Time, warning string) {
	volumes = slices.DeleteFunc(slices.Clone(volumes), func(v BackupSeries) bool { return v.Last(end).ID == "" })
	if len(volumes) < 2 {
		return end, ""
	}

	moment := findSharedMoment(volumes, end)

	var names, newer []string
	isOld := false
	for _, v := range volumes {
		names = append(names, v.Volume)
		if newest := v.Last(end).At; newest.After(moment) {
			newer = append(newer, v.Volume)
			isOld = isOld || (newest.Sub(moment) > maxSetAge && v.Last(newest).At.After(moment))
		}
	}
	slices.Sort(names)
	slices.Sort(newer)

	at := moment.UTC().Format(time.RFC3339)
	mismatch := text.List(names) + " get backups of different moments, and a database that spans them may not start."
	switch {
	case len(newer) == 0:
		return end, ""
	case moment.IsZero():
		return end, mismatch
	case isOld:
		return end, mismatch + " For their last backups of one moment, use --at " + at + "."
	}
	return moment.Add(time.Nanosecond), fmt.Sprintf("%s were last saved together at %s, and go back to that moment. "+
		"A database that spans them may not start from the newer backups of %s.", text.List(names), at, text.List(newer))
}

// findSharedMoment returns the last time before end of which each volume has a backup, or zero.
func findSharedMoment(volumes []BackupSeries, end time.Time) time.Time {
	for {
		var times []time.Time
		for _, v := range volumes {
			times = append(times, v.Last(end).At)
		}

		oldest := slices.MinFunc(times, time.Time.Compare)
		if oldest.IsZero() || !slices.ContainsFunc(times, oldest.Before) {
			return oldest
		}
		end = oldest.Add(time.Nanosecond)
	}
}

// ListCompanions returns first, and those of all that are tied to it, directly or through others.
func ListCompanions[T comparable](first T, all []T, areTied func(a, b T) bool) []T {
	group := []T{first}
	for i := 0; i < len(group); i++ { // the list grows
		for _, other := range all {
			if !slices.Contains(group, other) && areTied(group[i], other) {
				group = append(group, other)
			}
		}
	}
	return group
}
