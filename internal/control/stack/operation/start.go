package operation

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/text"
)

// planStart starts the services that were stopped, have exited for good, or whose hook has failed at their last start.
// Their stopped dependencies come first, and a sleeping stack wakes.
func (p *planner) planStart(chosen []*cluster.Service) [][]cluster.OperationStep {
	starting := serviceSet{}
	if !p.request.OnlyDependencies {
		chosen = p.dropFailedMigrations(p.keepLasting(chosen))
		starting = newServiceSet(chosen)
	}
	maps.Copy(starting, p.graph.findStoppedDependencies(chosen))

	services := slices.DeleteFunc(p.graph.list(starting), p.isInactive)
	stages := p.orderStart(services, func(s *cluster.Service) cluster.OperationAction {
		if hasFailedStart(s) || hasExited(p.Snap, s) {
			return cluster.OperationStart
		}
		return cluster.OperationAwait
	})

	maySleep := slices.ContainsFunc(chosen, func(s *cluster.Service) bool { return cluster.MaySleep(&s.Spec) })
	if maySleep && !p.request.OnlyDependencies && idle.Describe(p.Snap, p.Stack, nil, p.Now).State != shoalapi.Awake {
		wake := cluster.OperationStep{Action: cluster.OperationStart, Object: cluster.KindStack, Name: p.Stack}
		stages = append(stages, []cluster.OperationStep{wake})
	}
	return stages
}

// planRestart replaces the tasks of each service, and starts the stopped services.
func (p *planner) planRestart(chosen []*cluster.Service) [][]cluster.OperationStep {
	restarting := newServiceSet(p.keepLasting(chosen))
	if len(p.request.Services) > 0 && !p.request.SkipsDependents {
		p.graph.addRestartedDependents(restarting)
	}

	services := p.dropFailedMigrations(p.graph.list(restarting))
	return p.orderStart(services, func(*cluster.Service) cluster.OperationAction { return cluster.OperationRestart })
}

// orderStart returns a step for each service, after those of its dependencies. A stopped service gets its deployed
// replicas, and renew says what becomes of each other one.
func (p *planner) orderStart(
	services []*cluster.Service,
	renew func(*cluster.Service) cluster.OperationAction,
) (stages [][]cluster.OperationStep) {
	var unstarted []string
	migrations := p.graph.findMigrations()
	for _, stage := range p.graph.splitIntoStages(services) {
		var steps []cluster.OperationStep
		for _, s := range stage {
			if !cluster.IsStopped(&s.Spec) {
				steps = append(steps, newStep(s, renew(s)))
				continue
			}

			step := newStep(s, cluster.OperationStart)
			step.Replicas = p.findReplicas(&s.Spec, migrations[s.ID])
			switch {
			case step.Replicas > 0:
				steps = append(steps, step)
			case !migrations[s.ID] || len(services) == 1:
				// A rollback leaves a migration idle on purpose, and a deploy would run that of the failed release.
				unstarted = append(unstarted, p.shorten(s))
			default:
				p.warnOfUnfinishedMigration(s)
			}
		}

		if len(steps) > 0 {
			stages = append(stages, steps)
		}
	}

	code := check.NoReplicas
	if len(stages) == 0 {
		code = check.NothingToStart
	}
	if len(unstarted) > 0 && (len(stages) > 0 || !p.request.OnlyDependencies) {
		p.find(code, shoalapi.Remedy{Action: shoalapi.ActionDeploy, Targets: unstarted},
			"%s: not started, for lack of replicas in the latest revision", text.List(unstarted))
	}
	return stages
}

// findReplicas returns the number of replicas with which a stopped service starts, or 0. That is the number in the
// revision that the service runs, which is not the latest after a deploy that has not gone live.
func (s State) findReplicas(service *swarm.ServiceSpec, isMigration bool) (replicas uint64) {
	hasFailedCode := false
	for _, r := range s.Revisions {
		spec, isPart := r.Content.Services[service.Name]
		if !isPart {
			continue
		}

		replicas = *cmp.Or(rollout.TaskCount(&spec), new(uint64(1)))
		hasItsCode := cluster.CodeOf(&spec) == cluster.CodeOf(service)
		wentBack := r.WentBack && !r.WasLive && !slices.Contains(r.Stayed, service.Name)
		switch {
		case wentBack, isMigration && s.isAheadOfDependents(r, service.Name):
			hasFailedCode = hasFailedCode || hasItsCode
		case hasItsCode:
			return replicas
		}
	}

	// A revision that has not gone live leaves a migration service its new code, which must not run beside the old
	// release.
	if isMigration && hasFailedCode {
		return 0
	}
	return replicas
}

// isAheadOfDependents reports whether a revision has ended before it has reached a service that waits for the named
// migration, as when a user stops the stack in the middle of a deploy.
func (s State) isAheadOfDependents(r Revision, migration string) bool {
	if r.WasLive || !r.State.HasEnded() {
		return false
	}

	return slices.ContainsFunc(s.Snap.StackServices(s.Stack), func(other *cluster.Service) bool {
		spec, isPart := r.Content.Services[other.Spec.Name]
		waits := slices.ContainsFunc(depends.ListNeeds(s.Snap, other), func(n depends.Need) bool {
			return n.Service.Spec.Name == migration
		})
		return isPart && waits && cluster.CodeOf(&spec) != cluster.CodeOf(&other.Spec)
	})
}

// warnOfUnfinishedMigration says so if a stopped migration stays idle because its deploy was cut short. Unlike a
// rollback, that has told nobody about the data.
func (p *planner) warnOfUnfinishedMigration(s *cluster.Service) {
	if len(p.Revisions) == 0 {
		return
	}

	if latest := p.Revisions[0]; !latest.WentBack && p.isAheadOfDependents(latest, s.Spec.Name) {
		p.find(check.FailedMigration, shoalapi.Remedy{Action: shoalapi.ActionDeploy},
			"%s does not run, because revision %d has not gone live. If it had begun to migrate the data, the earlier "+
				"release now starts on that data. A deploy completes that revision.", p.shorten(s), latest.Number)
	}
}

// dropFailedMigrations returns the services without the migrations that have the code of a revision which has not gone
// live, and would migrate the data beneath the earlier release. One that the user has named gets only a warning.
// [planner.orderStart] deals with those that are stopped.
func (p *planner) dropFailedMigrations(services []*cluster.Service) (kept []*cluster.Service) {
	migrations := p.graph.findMigrations()
	for _, s := range services {
		mayRunAgain := migrations[s.ID] && !cluster.IsStopped(&s.Spec)
		if !mayRunAgain || p.findReplicas(&s.Spec, true) == p.findReplicas(&s.Spec, false) {
			kept = append(kept, s)
			continue
		}

		outcome := "does not run again"
		if p.isNamed(s) {
			kept, outcome = append(kept, s), "migrates the data beneath the earlier release"
		}
		p.find(check.FailedMigration, shoalapi.Remedy{Action: shoalapi.ActionDeploy},
			"%s has the code of a revision that was rolled back or stopped, and %s. A deploy tries that revision again.",
			p.shorten(s), outcome)
	}
	return kept
}
