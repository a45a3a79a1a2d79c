package rollout

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// describeRestoreWait returns what all services of a stack wait for while the rollout is [Restoring].
func (v *View) describeRestoreWait() string {
	var names []string
	for _, swap := range v.rollout.Restore.Volumes {
		names = append(names, swap.Name)
	}

	switch v.rollout.Restore.Phase {
	case cluster.PhaseFetching:
		return "the earlier data of " + listSome(names)
	case cluster.PhaseStopping:
		return "the stack to stop"
	}
	return "the swap of " + listSome(names)
}

// FailBeforeChanges returns the failure of a rollout that ends before it has changed a service. service may be "".
func (v *View) FailBeforeChanges(service, reason string) *Failure {
	// The earlier revision is still whole, unless this rollout has taken over from another.
	hasTakenOver := slices.ContainsFunc(v.rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.Spec != nil && c.Before != nil
	})

	t := v.Fail(service, reason)
	t.GoesBack = t.GoesBack || (v.hasFallback && !hasTakenOver)
	if service == "" {
		t.Reason = reason
	}
	return t
}

// describeDataStages returns the stages of the rollout's checkpoint or restore.
func (v *View) describeDataStages(o *cluster.Outcome) (list []shoalapi.Stage) {
	add := func(name cluster.Stage, services []string, hasBegun, isDone bool) {
		stage := shoalapi.Stage{Name: name, Services: services, State: "running"}
		switch isPlan := o.State == ""; {
		case isDone:
			stage.State = "done"
		case isPlan || !hasBegun:
			stage.State = "waiting"
		case o.Reason != "":
			stage.State = "failed"
		}
		list = append(list, stage)
	}

	if c := v.rollout.Checkpoint; c != nil {
		add(cluster.StageCheckpoint, c.Services, v.rollout.Preparation == nil, c.IsDone)
	}
	if r := v.rollout.Restore; r != nil {
		all := slices.Sorted(maps.Keys(v.services))
		hasFetched := r.Phase != cluster.PhaseFetching
		hasStopped := hasFetched && r.Phase != cluster.PhaseStopping
		add(cluster.StageFetch, all, true, hasFetched)
		add(cluster.StageStop, all, hasFetched, hasStopped)
		add(cluster.StageSwap, all, hasStopped, r.Phase == cluster.PhaseStarting)
	}
	return list
}
