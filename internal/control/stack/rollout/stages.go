package rollout

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Stages describes the rollout to people. o is the outcome of its revision.
func (v *View) Stages(o *cluster.Outcome) (list []shoalapi.Stage) {
	preparation := v.rollout.Preparation
	if preparation != nil {
		list = append(list, describePreparation(preparation, o))
	}
	list = append(list, v.describeDataStages(o)...)

	for _, name := range stages {
		stage := shoalapi.Stage{Name: name, State: "waiting"}
		hasBegun, isDone, hasFailed := false, true, false
		for _, c := range v.rollout.Changes {
			if c.Stage != name && (name != cluster.StageHooks || !c.HasHooks) {
				continue
			}

			begun, done := v.progressIn(name, c)
			stage.Services = append(stage.Services, c.Name)
			hasBegun, isDone = hasBegun || begun, isDone && done
			hasFailed = hasFailed || c.Name == o.Service && name == v.currentStage(c)
		}

		switch {
		case len(stage.Services) == 0:
			continue
		case hasFailed && preparation == nil:
			stage.State = "failed"
		case isDone:
			stage.State = "done"
		case hasBegun && o.Reason != "":
			stage.State = "stopped"
		case hasBegun:
			stage.State = "running"
		}

		slices.Sort(stage.Services)
		list = append(list, stage)
	}
	return list
}

func describePreparation(p *cluster.Preparation, o *cluster.Outcome) shoalapi.Stage {
	stage := shoalapi.Stage{Name: cluster.StagePreparation, Services: p.Services}
	switch {
	case o.State == "": // a plan
		stage.State = "waiting"
	case p.Failure != "":
		stage.State = "failed"
	case o.Reason != "":
		stage.State = "stopped"
	default:
		stage.State = "running"
	}
	return stage
}

// progressIn reports whether a change has begun its part in a stage, and whether it has done it.
func (v *View) progressIn(stage cluster.Stage, c *cluster.ServiceChange) (begun, done bool) {
	if stage == cluster.StageHooks {
		return c.Progress > cluster.ChangeWaits, !v.hasOpenMigrations(c)
	}
	return c.Progress > cluster.ChangeInHooks, v.hasFinished(c)
}

func (v *View) currentStage(c *cluster.ServiceChange) cluster.Stage {
	if c.HasHooks && (c.Progress <= cluster.ChangeInHooks || v.hasOpenMigrations(c)) {
		return cluster.StageHooks
	}
	return c.Stage
}
