package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// pastRevision is a revision with what has become of it.
type pastRevision struct {
	cluster.Outcome
	specs map[string]swarm.ServiceSpec
}

// revisionList holds a stack's revisions, the newest first.
type revisionList []pastRevision

func (p *project) readRevisions(ctx context.Context) (list revisionList, _ error) {
	configs, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if len(configs) == 0 {
		return nil, err
	}

	stack, err := deploy.Inspect(ctx, p.cli, p.name)
	if err != nil {
		return nil, err
	}

	outcomes := map[string]cluster.Outcome{}
	for _, r := range stack.Revisions {
		outcomes[r.ID] = r.Outcome
	}

	for _, config := range slices.Backward(configs) {
		revision, err := cluster.ParseRevision(&config.Spec)
		if err != nil {
			return nil, err
		}

		list = append(list, pastRevision{outcomes[config.ID], revision.Services})
		if outcomes[config.ID].WasLive { // nothing is left of those before it
			break
		}
	}
	return list, nil
}

// findReplicas returns the number of replicas with which a stopped service starts, or 0. That is the number in the
// revision that the service runs, which is not the latest after a deploy that has not gone live.
func (list revisionList) findReplicas(s *swarm.ServiceSpec, isMigration bool) (replicas uint64) {
	hasFailedCode := false
	for _, r := range list {
		spec, isPart := r.specs[s.Name]
		if !isPart {
			continue
		}

		replicas = replicasOf(spec)
		hasItsCode := cluster.CodeOf(&spec) == cluster.CodeOf(s)
		wentBack := r.WentBack && !r.WasLive && !slices.Contains(r.Stayed, s.Name)
		switch {
		case wentBack:
			hasFailedCode = hasFailedCode || hasItsCode
		case hasItsCode:
			return replicas
		}
	}

	// An automatic rollback leaves a migration service its new code, which must not run again beside the old release.
	if isMigration && hasFailedCode {
		return 0
	}
	return replicas
}

// dropRolledBackMigrations returns the services without the migrations that have the code of a revision which was
// rolled back, and would migrate the data beneath the earlier release. One that the user has named gets only a warning.
// [project.planStarts] deals with those that are stopped.
func (p *project) dropRolledBackMigrations(
	ctx context.Context, all serviceGraph, services []swarm.Service, named []string,
) (kept []swarm.Service, _ error) {
	mayRunAgain := func(s swarm.Service) bool { return !isStopped(s.Spec) && all.isMigration(s.Spec.Name) }
	if !slices.ContainsFunc(services, mayRunAgain) {
		return services, nil
	}

	revisions, err := p.readRevisions(ctx)
	if err != nil {
		return nil, err
	}

	for _, s := range services {
		isRolledBack := revisions.findReplicas(&s.Spec, true) != revisions.findReplicas(&s.Spec, false)
		if !mayRunAgain(s) || !isRolledBack {
			kept = append(kept, s)
			continue
		}

		name, outcome := p.shorten(s.Spec.Name), "does not run again"
		if slices.Contains(named, name) || slices.Contains(named, s.Spec.Name) {
			kept, outcome = append(kept, s), "migrates the data beneath the earlier release"
		}

		warning := fmt.Sprintf("WARNING: %s has the code of a revision that was rolled back, and %s. "+
			"To try that revision again, run 'shoal deploy'.", name, outcome)
		fmt.Fprintln(p.cli.Err(), progress.Wrap(warning, "  "))
	}
	return kept, nil
}

// isMigration reports whether another service waits for the completion of the named one.
func (g serviceGraph) isMigration(name string) bool {
	return slices.ContainsFunc(g.listDependencies(g.list()...), func(d cluster.Dependency) bool {
		return d.Service == name && d.MustComplete()
	})
}
