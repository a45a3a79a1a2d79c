package store

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// Alerts lists the firing and pending alerts and, if withCleared is set, the recently cleared ones.
func (s *Snapshot) Alerts(now time.Time, withCleared bool) cluster.AlertList {
	list := cluster.AlertList{Now: now, Alerts: []cluster.AlertStatus{}}
	open := 0
	for a := range List[*cluster.Alert](s) {
		status := cluster.AlertStatus{AlertInfo: a.AlertInfo}
		if !a.Cleared() {
			open++
			status.SilencedBy = s.SilencedBy(&a.AlertInfo, now)
		}
		if withCleared || !a.Cleared() {
			list.Alerts = append(list.Alerts, status)
		}
	}

	slices.SortStableFunc(list.Alerts, func(a, b cluster.AlertStatus) int {
		return cmp.Or(cmp.Compare(alertRank(&a), alertRank(&b)), b.Since.Compare(a.Since), cmp.Compare(a.What, b.What))
	})

	if !s.HasLevel(cluster.Level3) {
		list.Warnings = append(list.Warnings,
			"alerts are off until you upgrade all managers and run 'shoal swarm finish-upgrade'")
	}
	if open >= cluster.MaxOpenAlerts {
		list.Warnings = append(list.Warnings, fmt.Sprintf("%d alerts are open: further ones wait for room", open))
	}

	return list
}

func alertRank(a *cluster.AlertStatus) int {
	switch {
	case a.Firing() && a.Level == cluster.AlertCritical:
		return 0
	case a.Firing():
		return 1
	case !a.Cleared():
		return 2
	}
	return 3
}

// SilencedBy returns the ID of a silence that covers the alert, or "".
func (s *Snapshot) SilencedBy(a *cluster.AlertInfo, now time.Time) string {
	for silence := range List[*cluster.Silence](s) {
		if silence.Covers(a, now) {
			return silence.ID
		}
	}
	return ""
}
