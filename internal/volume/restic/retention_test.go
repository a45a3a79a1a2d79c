package restic

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// withBackup adds a backup of that date to a series.
func withBackup(series []cluster.Backup, at time.Time) []cluster.Backup {
	series = append(slices.Clone(series), cluster.Backup{ID: at.Format(time.DateOnly), At: at})
	slices.SortFunc(series, func(a, b cluster.Backup) int { return a.At.Compare(b.At) })
	return series
}

func withoutExpired(series []cluster.Backup, keep cluster.Retention, now time.Time) []cluster.Backup {
	expired := findExpired(series, keep, now)
	return slices.DeleteFunc(slices.Clone(series), func(b cluster.Backup) bool { return expired[b.ID] })
}

// nightly returns what keep leaves of 800 nights' backups, up to ago(0).
func nightly(keep cluster.Retention) (series []cluster.Backup) {
	for days := 800.0; days >= 0; days-- {
		series = withoutExpired(withBackup(series, ago(days)), keep, ago(days))
	}
	return series
}

func TestRetention(t *testing.T) {
	for keep, want := range map[cluster.Retention]string{
		{Hours: 1}:           "[2020-06-29 2020-06-30]",
		{Days: 3}:            "[2020-06-28 2020-06-29 2020-06-30]",
		{Weeks: 3}:           "[2020-06-21 2020-06-28 2020-06-29 2020-06-30]",
		{Days: 1, Months: 3}: "[2020-04-30 2020-05-31 2020-06-29 2020-06-30]",
		{Years: 2}:           "[2019-12-31 2020-06-29 2020-06-30]",
	} {
		var got []string
		for _, b := range withoutExpired(everyNight(400), keep, ago(0)) {
			got = append(got, b.ID)
		}

		if fmt.Sprint(got) != want {
			t.Errorf("%+v leaves %v, want %s", keep, got, want)
		}
	}
}

func everyNight(nights float64) (series []cluster.Backup) {
	for days := nights; days >= 0; days-- {
		series = append(series, cluster.Backup{ID: ago(days).Format(time.DateOnly), At: ago(days)})
	}
	return series
}

func TestAJumpOfTheClockExpiresNoBackup(t *testing.T) {
	for _, keep := range []cluster.Retention{{Days: 1}, {Days: 7}, {Days: 7, Weeks: 4, Months: 24}} {
		for _, jump := range []float64{-365, 365} {
			before := nightly(keep)
			during := withBackup(before, ago(jump))
			if expired := findExpired(during, keep, ago(jump)); len(expired) > 0 {
				t.Errorf("%+v, with a clock %v days behind: %v expired", keep, jump, expired)
			}
		}
	}
}

func TestABackupFromTheFutureTakesNoPlace(t *testing.T) {
	keep := cluster.Retention{Days: 3}
	series := withBackup(withBackup(nightly(keep), ago(-365)), ago(-1))
	if expired := findExpired(series, keep, ago(-1)); len(expired) != 1 || !expired[series[0].ID] {
		t.Errorf("%v expired, want only %s", expired, series[0].ID)
	}
}

func TestRetentionGoesOnAfterALongPause(t *testing.T) {
	keep := cluster.Retention{Days: 3}
	series := nightly(keep)
	for days := -365.0; days > -375; days-- {
		series = withBackup(series, ago(days))
	}

	if left := withoutExpired(series, keep, ago(-374)); len(left) != 3 {
		t.Errorf("%d backups are left, want 3", len(left))
	}
}
