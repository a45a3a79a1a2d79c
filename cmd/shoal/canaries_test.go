package main

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/verdict"
)

// CanaryStanding stands in for an edge and its rounds. Canaries whose service has the label "bad" fail, and the time of
// those with "stuck" stands still.
func (o toyObserved) CanaryStanding(svc *cluster.Service) verdict.Standing {
	s := verdict.Standing{
		Canary:  verdict.Side{Requests: 41},
		Old:     verdict.Side{Requests: 130},
		Watched: o.s.Now().Sub(svc.Canary.StartedAt).Truncate(time.Second),
	}

	switch {
	case svc.Spec.Labels["bad"] != "":
		s.Canary.Errors = 9
		s.Failure = s.Counts()
	case svc.Spec.Labels["stuck"] != "":
		s.Watched, s.Why = 0, "no edge reports"
	}
	return s
}

func (r realScheduler) CanaryProgress(ctx context.Context, name string) (*cluster.CanaryProgress, error) {
	progress, err := r.swarm.control.CanaryProgress(ctx, name)
	for svc := range store.List[*cluster.Service](r.swarm.store.Snapshot()) {
		if progress != nil && svc.OnTrial() && (svc.ID == name || svc.Spec.Name == name) {
			progress.Standing = toyObserved{r.swarm.store}.CanaryStanding(svc)
		}
	}
	return progress, err
}
