package previewpolicy

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/idle"
)

// AddSleep gives a preview's services the label for sleep if its rules ask for that. If no request could wake the
// preview, as in a rehearsal, it takes the label from all of them and returns the obstacle.
func AddSleep(snap *store.Snapshot, p *cluster.Preview, services []swarm.ServiceSpec) (obstacle string) {
	rules := snap.PreviewRules(p.Parent)

	specs := map[string]swarm.ServiceSpec{}
	for i := range services {
		spec := &services[i]
		spec.Labels = maps.Clone(spec.Labels)
		if rules.SleepAfter > 0 && spec.Labels != nil && !cluster.IsJob(spec) {
			spec.Labels[cluster.LabelSleepAfter] = rules.SleepAfter.String()
		}
		specs[spec.Name] = *spec
	}

	obstacle = idle.FindObstacle(specs)
	if obstacle != "" {
		for _, spec := range services {
			delete(spec.Labels, cluster.LabelSleepAfter)
		}
	}
	return obstacle
}
