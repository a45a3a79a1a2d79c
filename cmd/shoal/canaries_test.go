package main

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/verdict"
)

// CanaryStanding stands in for an edge and its rounds. Canaries whose service has the label "bad" fail.
func (o toyObserved) CanaryStanding(svc *cluster.Service) verdict.Standing {
	s := verdict.Standing{
		Canary:  verdict.Side{Requests: 41},
		Old:     verdict.Side{Requests: 130},
		Watched: o.s.Now().Sub(svc.Canary.StartedAt).Truncate(time.Second),
	}

	if svc.Spec.Labels["bad"] != "" {
		s.Canary.Errors = 9
		s.Failure = s.Counts()
	}
	return s
}

func (r realScheduler) CanaryProgress(ctx context.Context, name string) (*cluster.CanaryProgress, error) {
	progress, err := r.swarm.control.CanaryProgress(ctx, name)
	for svc := range store.List[*cluster.Service](r.swarm.store.Snapshot()) {
		if progress != nil && svc.InCanaryPhase() && (svc.ID == name || svc.Spec.Name == name) {
			progress.Standing = toyObserved{r.swarm.store}.CanaryStanding(svc)
		}
	}
	return progress, err
}

// cmdHasRun implements the script command `has-run SERVICE` for a [watchedSwarm]: the service gets a running task,
// which canaries can be compared with.
func cmdHasRun(ts *testscript.TestScript, _ bool, args []string) {
	_, err := ts.Value("swarm").(*watchedSwarm).store.Update(context.Background(), func(tx *store.Tx) error {
		svc, _ := tx.ServiceByName(args[0])
		t := &cluster.Task{RunningAt: time.Now()}
		t.ID, t.ServiceID, t.Slot, t.Spec = cluster.NewID(), svc.ID, 1, svc.Spec.TaskTemplate
		t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		tx.Write(store.Create(t))
		return nil
	})
	ts.Check(err)
}
