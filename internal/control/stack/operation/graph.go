package operation

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
)

// graph holds a stack's services, and answers questions about their depends_on.
type graph struct {
	snap     *store.Snapshot
	stack    string
	services []*cluster.Service        // sorted by name
	needs    map[string][]depends.Need // by service ID, once asked for
}

// serviceSet holds the IDs of services.
type serviceSet map[string]bool

func newServiceSet(services []*cluster.Service) serviceSet {
	set := serviceSet{}
	for _, s := range services {
		set[s.ID] = true
	}
	return set
}

func newGraph(snap *store.Snapshot, stack string) *graph {
	return &graph{
		snap:     snap,
		stack:    stack,
		services: snap.StackServices(stack),
		needs:    map[string][]depends.Need{},
	}
}

// find returns the service with a name of the Compose file, a full name or a container_name, or nil.
func (g *graph) find(name string) *cluster.Service {
	for _, full := range []string{g.stack + "_" + name, name} {
		if s, exists := g.snap.StackService(g.stack, full); exists {
			return s
		}
	}

	for _, s := range g.services {
		if name != "" && s.Spec.Labels[cluster.LabelContainerName] == name {
			return s
		}
	}
	return nil
}

// list returns the stack's services that are in the set, sorted by name.
func (g *graph) list(set serviceSet) []*cluster.Service {
	return slices.DeleteFunc(slices.Clone(g.services), func(s *cluster.Service) bool { return !set[s.ID] })
}

// listNeeds returns the direct and indirect dependencies of a service within its stack.
func (g *graph) listNeeds(s *cluster.Service) []depends.Need {
	needs, isKnown := g.needs[s.ID]
	if !isKnown {
		needs = slices.DeleteFunc(depends.ListNeeds(g.snap, s), func(n depends.Need) bool {
			return n.Service.Spec.Labels[cluster.LabelStack] != g.stack
		})
		g.needs[s.ID] = needs
	}
	return needs
}

// dependsOnAny reports whether a service needs one of the others, directly or not.
func (g *graph) dependsOnAny(s *cluster.Service, others serviceSet) bool {
	return slices.ContainsFunc(g.listNeeds(s), func(n depends.Need) bool { return others[n.Service.ID] })
}

// findStoppedDependencies returns the services without replicas that the given ones need.
func (g *graph) findStoppedDependencies(services []*cluster.Service) serviceSet {
	stopped := serviceSet{}
	for _, s := range services {
		for _, n := range g.listNeeds(s) {
			if cluster.IsStopped(&n.Service.Spec) {
				stopped[n.Service.ID] = true
			}
		}
	}
	return stopped
}

// addRestartedDependents adds the services whose depends_on asks for a restart together with one in the set. A stopped
// one stays stopped: nobody has named it, and its profile may be inactive.
func (g *graph) addRestartedDependents(restarting serviceSet) {
	isRestarting := func(name string) bool {
		dependency := g.find(name)
		return dependency != nil && restarting[dependency.ID]
	}

	for hasGrown := true; hasGrown; {
		hasGrown = false
		for _, s := range g.services {
			follows := slices.ContainsFunc(cluster.RestartsWith(&s.Spec), isRestarting)
			if follows && !restarting[s.ID] && !cluster.IsJob(&s.Spec) && !cluster.IsStopped(&s.Spec) {
				restarting[s.ID], hasGrown = true, true
			}
		}
	}
}

// findMigrations returns the services for whose completion another waits.
func (g *graph) findMigrations() serviceSet {
	migrations := serviceSet{}
	for _, s := range g.services {
		for _, n := range g.listNeeds(s) {
			if n.Condition == cluster.ServiceCompleted {
				migrations[n.Service.ID] = true
			}
		}
	}
	return migrations
}

// splitIntoStages groups the services so that each comes after all that it depends on.
func (g *graph) splitIntoStages(services []*cluster.Service) (stages [][]*cluster.Service) {
	for len(services) > 0 {
		var ready, waiting []*cluster.Service
		left := newServiceSet(services)
		for _, s := range services {
			if g.dependsOnAny(s, left) {
				waiting = append(waiting, s)
			} else {
				ready = append(ready, s)
			}
		}

		if len(ready) == 0 { // the swarm refuses cycles, but this loop must end in any case
			return append(stages, waiting)
		}
		stages, services = append(stages, ready), waiting
	}
	return stages
}
