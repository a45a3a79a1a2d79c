package stack

import (
	"cmp"
	"context"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// Verdicts returns the verdicts on the services of a stack or, if that is "", on all; see [shoalapi.PathVerdicts].
func (c *Controller) Verdicts(ctx context.Context, stack string) ([]shoalapi.Verdict, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	reader, now := visible.To(ctx), m.Store.Now()
	signals := GatherSignals(snap, m.LatestRequests(), now)

	verdicts := []shoalapi.Verdict{}
	for s := range visible.List[*cluster.Service](reader, snap) {
		if stack == "" || s.Spec.Labels[cluster.LabelStack] == stack {
			verdicts = append(verdicts, reader.Verdict(status.Assess(snap, s, now, signals, status.ForPeople).Verdict))
		}
	}

	slices.SortFunc(verdicts, func(a, b shoalapi.Verdict) int { return cmp.Compare(a.Name, b.Name) })
	return verdicts, nil
}

// GatherSignals returns what verdicts need besides the records. requests is of the [usage.RecentWindow].
func GatherSignals(snap *store.Snapshot, requests usage.RequestSums, now time.Time) status.Signals {
	return status.Signals{Requests: requests, LostVolumes: homes.DescribeLosses(snap, now)}
}

// listFiringAlerts returns the alerts about a stack that fire, whose rules still hold, and that nobody has silenced.
func listFiringAlerts(reader visible.View, snap *store.Snapshot, stack string, now time.Time) []cluster.AlertStatus {
	list := snap.Alerts(now, false)
	list.Alerts = slices.DeleteFunc(list.Alerts, func(a cluster.AlertStatus) bool {
		return a.Subject.Stack != stack || !a.Firing() || !a.EndedAt.IsZero() || a.SilencedBy != ""
	})
	return reader.Alerts(list).Alerts
}
