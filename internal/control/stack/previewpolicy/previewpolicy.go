// Package previewpolicy keeps a preview from being more open than its parent. It is pure. It gives package preview the
// bounds that only a manager knows, and adds the settings of the merged policies. See
// docs/internals/design/git-and-previews.md.
package previewpolicy

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/lib/text"
)

// Preview returns the services with the ports, routes, egress, nodes and limits that they get in a preview, and
// names by service what they lose. Every revision of a preview passes through it, whichever client has sent it. kept
// names the services that the files have besides.
func Preview(snap *store.Snapshot, p *cluster.Preview, written []swarm.ServiceSpec, kept ...string) (
	services []swarm.ServiceSpec,
	lost map[string][]string,
) {
	for _, spec := range written {
		services = append(services, policy.Fill(nil, spec)) // a saved revision has the settings of an earlier policy
	}

	bounds := Bounds(snap, p)
	bounds.Predecessors = findPredecessors(bounds.Parents, services, kept)

	derived, merged := preview.Derive(bounds, services), policy.For(snap, p.ID)
	for i, spec := range derived.Services {
		services[i] = policy.Fill(merged, spec)
	}
	return services, derived.Lost
}

// findPredecessors returns [preview.Bounds.Predecessors], of the parents that have an egress list. Only whole files
// show a rename, so the check of a single write does without it.
func findPredecessors(
	parents map[string]*swarm.ServiceSpec,
	services []swarm.ServiceSpec,
	kept []string,
) map[string][]*swarm.ServiceSpec {
	var gone []*swarm.ServiceSpec
	for _, name := range slices.Sorted(maps.Keys(parents)) {
		stays := slices.ContainsFunc(services, func(spec swarm.ServiceSpec) bool { return spec.Name == name })
		if parents[name].Labels[cluster.LabelEgress] != "" && !stays && !slices.Contains(kept, name) {
			gone = append(gone, parents[name])
		}
	}

	predecessors := map[string][]*swarm.ServiceSpec{}
	for _, spec := range services {
		if parents[spec.Name] == nil {
			predecessors[spec.Name] = gone
		}
	}
	return predecessors
}

// CheckService returns an error if a write adds something that [Preview] would take away. What the old
// spec had may stay until the next deploy, so that a rotation works after the parent was restricted. old may be nil.
func CheckService(snap *store.Snapshot, p *cluster.Preview, old, spec *swarm.ServiceSpec) error {
	bounds := Bounds(snap, p)
	_, excess := preview.Narrow(bounds, spec)
	if old != nil {
		_, had := preview.Narrow(bounds, old)
		excess = slices.DeleteFunc(excess, func(setting string) bool { return slices.Contains(had, setting) })
	}

	if len(excess) > 0 {
		return fmt.Errorf("its %s", text.List(excess))
	}
	return nil
}

// Bounds returns how open a preview may be.
func Bounds(snap *store.Snapshot, p *cluster.Preview) preview.Bounds {
	rules := snap.PreviewRules(p.Parent)
	b := preview.Bounds{
		Preview:        p,
		Egress:         policy.For(snap, p.ID).Egress,
		IsEgressChosen: rules.Egress != "",
		Parents:        map[string]*swarm.ServiceSpec{},
	}
	if p.HasData() {
		b.IsEgressChosen = rules.DataEgress != ""
	}

	// While production is down, it sets the same bounds as when it ran.
	if record, exists := store.Get[*cluster.Locks](snap, p.Parent); exists {
		for _, lock := range record.Items {
			if lock.Class == cluster.LockEgress {
				spec := &swarm.ServiceSpec{}
				spec.Name, spec.Labels = lock.Owner, map[string]string{cluster.LabelEgress: lock.Value}
				b.Parents[p.OwnName(lock.Owner)] = spec
			}
		}
	}
	for _, s := range snap.StackServices(p.Parent) {
		b.Parents[p.OwnName(s.Spec.Name)] = new(policy.Fill(nil, s.Spec)) // b.Egress has the policy's part
	}
	return b
}
