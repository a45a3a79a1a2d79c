package rollout

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
)

// stages lists the stages in their order.
var stages = []cluster.Stage{
	cluster.StageDependencies, cluster.StageHooks, cluster.StageCanaries, cluster.StageServices, cluster.StagePruning,
}

func isAfter(a, b cluster.Stage) bool { return slices.Index(stages, a) > slices.Index(stages, b) }

// Specs holds all services of a revision, by name.
type Specs map[string]swarm.ServiceSpec

// dependencies returns those of a service that are in the revision, by their full names.
func (all Specs) dependencies(name string) (found []cluster.Dependency) {
	labels := all[name].Labels
	declared, _ := cluster.ParseDependencies(labels) // the service's write reports an error
	for _, d := range declared {
		for _, d.Service = range d.CandidateNames(labels) {
			if _, ok := all[d.Service]; ok {
				found = append(found, d)
				break
			}
		}
	}
	return found
}

// WithDependencies returns the names and all that they depend on: each behind its dependencies, and otherwise in their
// order.
func (all Specs) WithDependencies(names ...string) (sorted []string) {
	seen := map[string]bool{}

	var add func(name string)
	add = func(name string) {
		if seen[name] {
			return
		}

		seen[name] = true
		for _, d := range all.dependencies(name) {
			add(d.Service)
		}
		sorted = append(sorted, name)
	}

	for _, name := range names {
		add(name)
	}
	return sorted
}

// Awaited returns the services for whose completion others wait. A scheduled job is none: no deploy runs it.
func (all Specs) Awaited() map[string]bool {
	awaited := map[string]bool{}
	for name := range all {
		for _, d := range all.dependencies(name) {
			if d.MustComplete() && !cluster.Scheduled(new(all[d.Service])) {
				awaited[d.Service] = true
			}
		}
	}
	return awaited
}

// Order gives each change of a rollout its Stage and After.
func Order(r *cluster.Rollout, all Specs) {
	isChanged := map[string]bool{}
	var migrations, beforeMigrations, canaries []string
	for _, c := range r.Changes {
		isChanged[c.Name] = c.Spec != nil
		if c.HasCanaries {
			canaries = append(canaries, c.Name)
		}
		if isMigration(c) {
			migrations = append(migrations, c.Name)
			needed := all.WithDependencies(c.Name)
			beforeMigrations = append(beforeMigrations, needed[:len(needed)-1]...)
		}
	}
	canaries = all.WithDependencies(canaries...)

	for _, c := range r.Changes {
		switch {
		case c.Spec == nil:
			c.Stage = cluster.StagePruning
		case !r.IsStaged:
			c.Stage = cluster.StageServices
		case c.IsAwaited:
			c.Stage = cluster.StageHooks
		case slices.Contains(beforeMigrations, c.Name), all.mayServeMigrations(c, migrations):
			c.Stage = cluster.StageDependencies
		case slices.Contains(canaries, c.Name):
			c.Stage = cluster.StageCanaries
		default:
			c.Stage = cluster.StageServices
		}

		if r.IsStaged {
			c.After = all.nearestChanged(c.Name, isChanged, map[string]bool{})
		}
	}
}

// isMigration reports whether a change has pre-start hooks, or other services wait for its completion. Later stages
// wait until it has succeeded.
func isMigration(c *cluster.ServiceChange) bool { return c.HasHooks || c.IsAwaited }

// nearestChanged returns the changed services that one depends on, directly or through unchanged ones.
func (all Specs) nearestChanged(name string, isChanged, seen map[string]bool) (found []string) {
	for _, d := range all.dependencies(name) {
		if seen[d.Service] {
			continue
		}

		seen[d.Service] = true
		if isChanged[d.Service] {
			found = append(found, d.Service)
		} else {
			found = append(found, all.nearestChanged(d.Service, isChanged, seen)...)
		}
	}
	return found
}

// mayServeMigrations reports whether a service looks like a database that the migrations need, although no depends_on
// says so: it is new, writes to a volume, depends on nothing, and has neither their image nor a built one.
func (all Specs) mayServeMigrations(c *cluster.ServiceChange, migrations []string) bool {
	image := cluster.ImageOf(c.Spec)
	hasImage := func(migration string) bool {
		return cluster.Repository(cluster.ImageOf(new(all[migration]))) == cluster.Repository(image)
	}

	return len(migrations) > 0 && c.ID == "" && len(template.WrittenVolumes(c.Spec)) > 0 &&
		len(all.dependencies(c.Name)) == 0 &&
		!cluster.IsSwarmImage(image) && !slices.ContainsFunc(migrations, hasImage)
}
