// Package derive keeps a preview from being more open than its parent. It is pure. It gives package preview the bounds
// that only a manager knows, and adds the settings of the merged policies. See ADR 96.
package derive

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/lib/text"
)

// Preview returns the services with the ports, routes, egress, nodes and limits that they get in a preview, and
// names by service what they lose. Every revision of a preview passes through it, whichever client has sent it.
func Preview(snap *store.Snapshot, p *cluster.Preview, written []swarm.ServiceSpec) (
	services []swarm.ServiceSpec,
	lost map[string][]string,
) {
	for _, spec := range written {
		services = append(services, policy.Fill(nil, spec)) // a saved revision has the settings of an earlier policy
	}

	derived, merged := preview.Derive(Bounds(snap, p), services), policy.For(snap, p.ID)
	for i, spec := range derived.Services {
		services[i] = policy.Fill(merged, spec)
	}
	return services, derived.Lost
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
		HasLogin:       rules.HasLogin(),
		Parents:        map[string]*swarm.ServiceSpec{},
	}
	if p.HasData() {
		b.IsEgressChosen = rules.DataEgress != ""
	}

	for _, s := range snap.StackServices(p.Parent) {
		b.Parents[p.OwnName(s.Spec.Name)] = new(policy.Fill(nil, s.Spec)) // b.Egress has the policy's part
	}

	b.OpensRoutes = func(spec *swarm.ServiceSpec) bool { return opensRoutes(p, b.Parents, spec) }
	return b
}

// opensRoutes reports whether a service's routes lack an access check that they would have if the preview were made
// from the parent's services as they are deployed.
func opensRoutes(p *cluster.Preview, parents map[string]*swarm.ServiceSpec, spec *swarm.ServiceSpec) bool {
	if parents[spec.Name] == nil || len(preview.HostsOf(spec)) == 0 {
		return false
	}

	names := slices.Sorted(maps.Keys(parents))
	deployed := make([]swarm.ServiceSpec, len(names))
	for i, name := range names {
		deployed[i] = *parents[name]
		deployed[i].Name = name
	}

	expected := preview.Derive(preview.Bounds{Preview: p}, deployed).Services[slices.Index(names, spec.Name)]
	for key := range expected.Labels {
		// A login may have other passwords than production's, as from .env.preview.
		if users, ok := spec.Labels[key]; ok && strings.HasSuffix(strings.ToLower(key), ".basicauth.users") {
			expected.Labels[key] = users
		}
	}
	return losses.FindWidened(&expected, spec).Has(cluster.PartRoutes)
}
