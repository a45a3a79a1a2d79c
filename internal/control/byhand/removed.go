package byhand

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/losses"
)

// partsByName has the values of [cluster.HandRestriction.Part]. They are stored, so they must not change.
var partsByName = map[string]cluster.ExposurePart{
	"ports":  allOfPorts,
	"routes": cluster.AllOfRoutes,
	"egress": cluster.PartEgress,
}

// Kept is a restriction by hand that has outlasted its service.
type Kept cluster.HandRestriction

// ListKept returns the restrictions that must outlast a service's removal. changes is the result of [Find].
func ListKept(s Service, changes []Change) (all []cluster.HandRestriction) {
	for _, name := range slices.Sorted(maps.Keys(partsByName)) {
		parts := partsByName[name]
		isInParts := func(c Change) bool { return c.Kind == shoalapi.HandRestriction && parts.Has(partOf(c.field)) }
		if slices.ContainsFunc(changes, isInParts) {
			all = append(all, cluster.HandRestriction{
				Service:  s.Live.Name,
				Part:     name,
				Deployed: readSettings(s.Deployed, parts),
				ByHand:   readSettings(s.Live, parts),
			})
		}
	}
	return all
}

func readSettings(spec *swarm.ServiceSpec, parts cluster.ExposurePart) (settings cluster.ExposureSettings) {
	if chosen := cluster.ExposureOf(withoutPolicy(spec)).Labels(parts); len(chosen) > 0 {
		settings.Labels = chosen
	}
	if parts.Has(cluster.PartPorts) && len(cluster.PortsOf(spec)) > 0 {
		settings.Ports = slices.Clone(cluster.PortsOf(spec))
	}
	return settings
}

func (k Kept) parts() cluster.ExposurePart { return partsByName[k.Part] }

// asSpec returns a spec that has nothing but the settings.
func asSpec(settings cluster.ExposureSettings) *swarm.ServiceSpec {
	return &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Labels: settings.Labels},
		EndpointSpec: &swarm.EndpointSpec{Ports: settings.Ports},
	}
}

// with returns a copy of a spec with the settings in the place of the restriction's part.
func (k Kept) with(settings cluster.ExposureSettings, spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	out := cluster.CloneSpec(withoutPolicy(spec))
	cluster.ExposureOf(asSpec(settings)).ApplyTo(out, k.parts()&^cluster.PartPorts) // the endpoint's mode stays
	if k.parts().Has(cluster.PartPorts) {
		out.EndpointSpec = cmp.Or(out.EndpointSpec, &swarm.EndpointSpec{})
		out.EndpointSpec.Ports = slices.Clone(settings.Ports)
	}
	return out
}

// SharesAddress reports whether a spec has one of the published ports or routes that the restriction is about.
func (k Kept) SharesAddress(spec *swarm.ServiceSpec) bool {
	own := slices.Concat(listAddresses(k.Deployed), listAddresses(k.ByHand))
	return slices.ContainsFunc(listAddresses(readSettings(spec, k.parts())), isAmong(own))
}

// IsLiftedBy reports whether a spec opens something that the restriction has closed.
func (k Kept) IsLiftedBy(spec *swarm.ServiceSpec) bool {
	closed := slices.DeleteFunc(listAddresses(k.Deployed), isAmong(listAddresses(k.ByHand)))
	if slices.ContainsFunc(listAddresses(readSettings(spec, k.parts())), isAmong(closed)) {
		return true
	}

	// A closed port under another number still leads to the same program.
	for _, port := range listClosedPorts(asSpec(k.Deployed), asSpec(k.ByHand)) {
		isNew := func(p swarm.PortConfig) bool {
			hasStayed := func(other swarm.PortConfig) bool { return other.PublishedPort == p.PublishedPort }
			return hasSameTarget(p, port) && !slices.ContainsFunc(k.ByHand.Ports, hasStayed)
		}
		if slices.ContainsFunc(cluster.PortsOf(spec), isNew) {
			return true
		}
	}
	return losses.FindWidened(k.with(k.ByHand, spec), withoutPolicy(spec)).Has(k.parts())
}

// Repeat returns a spec with the restriction, and reports whether it can simply be made again. It cannot if the files
// have changed that part since, or if the change by hand has also opened something: either needs a person's decision.
func (k Kept) Repeat(spec *swarm.ServiceSpec) (*swarm.ServiceSpec, bool) {
	digest := func(settings cluster.ExposureSettings) string { return cluster.ExposureOf(asSpec(settings)).Digest() }
	isAsDeployed := digest(readSettings(spec, k.parts())) == digest(k.Deployed)

	restricted := k.with(k.ByHand, spec)
	added := slices.DeleteFunc(listAddresses(k.ByHand), isAmong(listAddresses(k.Deployed)))
	opens := len(added) > 0 || losses.FindWidened(withoutPolicy(spec), restricted).Has(k.parts())
	return restricted, isAsDeployed && !opens
}

// ListSettings names the Compose keys and labels that were changed, without their values.
func (k Kept) ListSettings() (names []string) {
	if len(listClosedPorts(asSpec(k.Deployed), asSpec(k.ByHand))) > 0 {
		names = append(names, "ports")
	}

	all := map[string]string{}
	maps.Copy(all, k.Deployed.Labels)
	maps.Copy(all, k.ByHand.Labels)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if k.Deployed.Labels[key] != k.ByHand.Labels[key] {
			names = append(names, key)
		}
	}
	return names
}

// listAddresses returns the fixed published ports, and the hosts with their paths, in a form for comparing.
func listAddresses(settings cluster.ExposureSettings) (all []string) {
	for _, p := range settings.Ports {
		if p.PublishedPort != 0 {
			all = append(all, fmt.Sprint(p.PublishedPort, "/", cmp.Or(p.Protocol, "tcp")))
		}
	}
	if !labels.WantEdge(settings.Labels) {
		return all
	}

	definitions, _ := labels.Claimed(settings.Labels)
	for _, router := range definitions.Routers {
		rule, err := httproute.ParseRule(router.Rule)
		if err != nil || len(rule.Hosts) == 0 {
			all = append(all, router.Rule)
			continue
		}

		for _, host := range rule.Hosts {
			all = append(all, fmt.Sprint(host, rule.Paths))
		}
	}
	return all
}

func isAmong(all []string) func(string) bool {
	return func(s string) bool { return slices.Contains(all, s) }
}
