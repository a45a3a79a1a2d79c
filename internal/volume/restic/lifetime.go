package restic

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// Lifetime is saved in the tags of a backup, so that the backup alone says how long it is kept. An intruder can add
// snapshots to an append-only repository, but cannot change this.
type Lifetime struct {
	Keep cluster.Retention
	// Previous is when the backup before this one was made, or zero. The writer must not take it from the repository,
	// where it could be forged.
	Previous time.Time
}

// tags returns the lifetime as a continuation of a list of tags.
func (l Lifetime) tags() string {
	keep := strings.ReplaceAll(formatRetention(l.Keep), ",", "+") // a comma would end the tag
	return fmt.Sprintf(",keep=%s,previous=%d", keep, max(l.Previous.Unix(), 0))
}

// lifetime reads a snapshot's tags. A tag that is missing or invalid can only make the snapshot last longer.
func (s snapshot) lifetime() Lifetime {
	keep, _ := cluster.ParseRetention(strings.ReplaceAll(s.tag("keep"), "+", ","))
	previous, _ := strconv.ParseInt(s.tag("previous"), 10, 64)
	return Lifetime{Keep: keep, Previous: time.Unix(previous, 0)}
}

// covers reports whether a backup that was made at the given time is still kept now: it is recent, or the first of an
// hour, day, week, month or year that the retention reaches back to.
func (l Lifetime) covers(at, now time.Time) bool {
	if l.Keep == (cluster.Retention{}) || now.Sub(at) < keepAllWithin {
		return true
	}

	at = at.UTC()
	ends := [...]time.Time{
		at.Add(time.Duration(l.Keep.Hours) * time.Hour),
		at.AddDate(0, 0, l.Keep.Days),
		at.AddDate(0, 0, 7*l.Keep.Weeks),
		at.AddDate(0, l.Keep.Months, 0),
		at.AddDate(l.Keep.Years, 0, 0),
	}

	previous := periodsOf(l.Previous.UTC())
	for i, period := range periodsOf(at) {
		if isFirst := period != previous[i]; isFirst && now.Before(ends[i]) {
			return true
		}
	}
	return false
}

// formatRetention spells a retention like [cluster.LabelKeep].
func formatRetention(keep cluster.Retention) string {
	var words []string
	for i, count := range []int{keep.Hours, keep.Days, keep.Weeks, keep.Months, keep.Years} {
		if count > 0 {
			words = append(words, fmt.Sprintf("%d%c", count, "hdwmy"[i]))
		}
	}

	if len(words) == 0 {
		return "all"
	}
	return strings.Join(words, ",")
}
