package derive

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/doors"
)

// listProductionDoors returns the doors that a preview would have if it were made from the parent's services as they
// are deployed, and kept their ports. They include other stacks' routers that guard those services.
func listProductionDoors(snap *store.Snapshot, p *cluster.Preview, parents map[string]*swarm.ServiceSpec) *doors.Doors {
	own := map[string]swarm.ServiceSpec{}
	for name, spec := range parents {
		own[name] = *spec
	}

	own = doors.AdoptGuards(own, func() map[string]swarm.ServiceSpec {
		others := map[string]swarm.ServiceSpec{}
		for s := range store.List[*cluster.Service](snap) {
			if s.Spec.Labels[cluster.LabelStack] != p.Parent && snap.PreviewOf(s) == nil {
				others[s.Spec.Name] = s.Spec
			}
		}
		return others
	})

	var deployed []swarm.ServiceSpec
	for _, name := range slices.Sorted(maps.Keys(own)) {
		spec := own[name]
		spec.Name = name
		deployed = append(deployed, spec)
	}

	expected := rewriteRoutes(p, deployed)
	for name, spec := range expected {
		cluster.ExposureOf(parents[name]).ApplyTo(&spec, cluster.PartPorts|cluster.PortAccess|cluster.PartPortLimits)
		expected[name] = spec
	}
	return doors.List(nil, expected)
}

// rewriteRoutes returns services with a preview's host names, and with all their routes.
func rewriteRoutes(p *cluster.Preview, services []swarm.ServiceSpec) map[string]swarm.ServiceSpec {
	specs := map[string]swarm.ServiceSpec{}
	for _, spec := range preview.Derive(preview.Bounds{Preview: p}, services).Services {
		specs[spec.Name] = spec
	}
	return specs
}

// findLeakingServices returns the set of a preview's services whose routes admit visitors that production refuses.
func findLeakingServices(production *doors.Doors, specs map[string]swarm.ServiceSpec) map[string]bool {
	leaking := map[string]bool{}
	for _, o := range doors.FindLeaks(production, doors.List(nil, specs)) {
		leaking[o.Door.Owner] = leaking[o.Door.Owner] || o.Door.Port == nil // a preview loses its ports anyway
	}
	return leaking
}
