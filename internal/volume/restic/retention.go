package restic

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

const (
	day = 24 * time.Hour
	// keepAllWithin keeps a backup that is made just after a mistake from displacing the one before it.
	keepAllWithin = 2 * day
	// A gap of more than suspectGap between two backups may be a clock that has jumped. The backups after it displace
	// none until they span provenAfter.
	suspectGap  = 40 * day
	provenAfter = 7 * day
	// clockSlack is how far the clock of a volume's former home may have been ahead.
	clockSlack = time.Hour
)

// findExpired returns the IDs of those of a volume's backups that keep does not cover. They are sorted with the oldest
// first. The rules are those of `restic forget`, which however trusts every date.
func findExpired(backups []cluster.Backup, keep cluster.Retention, now time.Time) map[string]bool {
	expired := map[string]bool{}
	for _, unconfirmed := range []bool{false, true} { // those of a home that was cut off displace none of the true home
		series := slices.DeleteFunc(slices.Clone(backups), func(b cluster.Backup) bool {
			return b.Incomplete || b.Unconfirmed != unconfirmed
		})

		for _, b := range findUncovered(withTrustedDates(series, now), keep) {
			expired[b.ID] = true
		}
	}

	return expired
}

// findLastSets returns the IDs of the backups that last show several volumes at one moment, which no retention deletes.
// While one volume's uploads fail, the others would otherwise lose the only backups that a database can start from.
// backups has those of all volumes. Only volumes that were copied in one freeze share a time.
func findLastSets(backups []cluster.Backup) map[string]bool {
	sets := map[int64][]cluster.Backup{}
	for _, b := range backups {
		if !b.Incomplete {
			sets[b.At.UnixNano()] = append(sets[b.At.UnixNano()], b)
		}
	}

	ids := map[string]bool{}
	later := map[string][]map[string]bool{} // the volumes of each kept set, by the ID of any of them
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(sets))) {
		set, volumes := sets[at], map[string]bool{}
		for _, b := range set {
			volumes[b.VolumeID] = true
		}

		hasAll := func(other map[string]bool) bool {
			return !slices.ContainsFunc(set, func(b cluster.Backup) bool { return !other[b.VolumeID] })
		}
		if len(volumes) < 2 || slices.ContainsFunc(later[set[0].VolumeID], hasAll) {
			continue
		}

		for _, b := range set {
			ids[b.ID], later[b.VolumeID] = true, append(later[b.VolumeID], volumes)
		}
	}
	return ids
}

// withTrustedDates returns a series without the backups that a wrong clock may have dated. If it is the present clock
// that looks wrong, it returns none.
func withTrustedDates(series []cluster.Backup, now time.Time) []cluster.Backup {
	past := series[:countUpTo(series, now.Add(clockSlack))]
	future, recent := len(series)-len(past), len(past)-countUpTo(past, now.Add(-provenAfter))
	if len(past) == 0 || future > recent {
		return nil
	}

	newest := past[len(past)-1].At
	for i := len(past) - 1; i > 0 && newest.Sub(past[i].At) < provenAfter; i-- {
		if past[i].At.Sub(past[i-1].At) > suspectGap {
			return past[:i]
		}
	}

	return past
}

// countUpTo returns how many backups of a series are not later than end.
func countUpTo(series []cluster.Backup, end time.Time) int {
	if i := slices.IndexFunc(series, func(b cluster.Backup) bool { return b.At.After(end) }); i >= 0 {
		return i
	}
	return len(series)
}

// findUncovered returns the backups that are neither close to the newest nor the last of a period that keep counts.
// Only periods with a backup count.
func findUncovered(series []cluster.Backup, keep cluster.Retention) (uncovered []cluster.Backup) {
	left := [...]int{keep.Hours, keep.Days, keep.Weeks, keep.Months, keep.Years}
	var later [len(left)]string

	for _, b := range slices.Backward(series) {
		covered := series[len(series)-1].At.Sub(b.At) < keepAllWithin
		for i, period := range periodsOf(b.At.UTC()) {
			if left[i] > 0 && period != later[i] {
				left[i]--
				later[i], covered = period, true
			}
		}

		if !covered {
			uncovered = append(uncovered, b)
		}
	}

	return uncovered
}

// periodsOf names the hour, day, week, month and year of t.
func periodsOf(t time.Time) [5]string {
	year, week := t.ISOWeek()
	return [...]string{
		t.Format("2006-01-02 15"), t.Format(time.DateOnly), fmt.Sprint(year, week),
		t.Format("2006-01"), t.Format("2006"),
	}
}
