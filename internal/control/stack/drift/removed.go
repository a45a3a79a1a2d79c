package drift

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
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/strlist"
)

// partsByName has the values of [cluster.SavedRestriction.Part]. They are stored, so they must not change.
var partsByName = map[string]cluster.ExposurePart{
	"ports":  allOfPorts,
	"routes": cluster.AllOfRoutes,
	"egress": cluster.PartEgress,
}

// SavedRestriction is a limit on ports, routes or egress that was set with `service update`. It survives the service's
// removal, so that the next deploy does not open the port again.
type SavedRestriction cluster.SavedRestriction

// ListRestrictionsToSave returns the restrictions that must outlast a service's removal. changes is the result of
// [Find].
func ListRestrictionsToSave(s Service, changes []Change) (all []cluster.SavedRestriction) {
	for _, name := range slices.Sorted(maps.Keys(partsByName)) {
		parts := partsByName[name]
		isInParts := func(c Change) bool { return c.Kind == shoalapi.DriftRestriction && parts.Has(partOf(c.field)) }
		if slices.ContainsFunc(changes, isInParts) {
			all = append(all, cluster.SavedRestriction{
				Service:  s.Live.Name,
				Part:     name,
				Deployed: readSettings(s.Deployed, parts),
				Manual:   readSettings(s.Live, parts),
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

func (k SavedRestriction) parts() cluster.ExposurePart { return partsByName[k.Part] }

// asSpec returns a spec that has nothing but the settings.
func asSpec(settings cluster.ExposureSettings) *swarm.ServiceSpec {
	return &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Labels: settings.Labels},
		EndpointSpec: &swarm.EndpointSpec{Ports: settings.Ports},
	}
}

// with returns a copy of a spec with the settings in the place of the restriction's part.
func (k SavedRestriction) with(settings cluster.ExposureSettings, spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	out := cluster.CloneSpec(withoutPolicy(spec))
	cluster.ExposureOf(asSpec(settings)).ApplyTo(out, k.parts()&^cluster.PartPorts) // the endpoint's mode stays
	if k.parts().Has(cluster.PartPorts) {
		out.EndpointSpec = cmp.Or(out.EndpointSpec, &swarm.EndpointSpec{})
		out.EndpointSpec.Ports = slices.Clone(settings.Ports)
	}
	return out
}

// SharesAddress reports whether a spec has one of the published ports or routes that the restriction is about.
func (k SavedRestriction) SharesAddress(spec *swarm.ServiceSpec) bool {
	own := slices.Concat(listAddresses(k.Deployed), listAddresses(k.Manual))
	return slices.ContainsFunc(listAddresses(readSettings(spec, k.parts())), strlist.Among(own))
}

// IsLiftedBy reports whether a spec opens something that the restriction has closed.
func (k SavedRestriction) IsLiftedBy(spec *swarm.ServiceSpec) bool {
	closed := slices.DeleteFunc(listAddresses(k.Deployed), strlist.Among(listAddresses(k.Manual)))
	if slices.ContainsFunc(listAddresses(readSettings(spec, k.parts())), strlist.Among(closed)) {
		return true
	}

	// A closed port under another number still leads to the same program.
	for _, port := range listClosedPorts(asSpec(k.Deployed), asSpec(k.Manual)) {
		isNew := func(p swarm.PortConfig) bool {
			hasStayed := func(other swarm.PortConfig) bool { return other.PublishedPort == p.PublishedPort }
			return hasSameTarget(p, port) && !slices.ContainsFunc(k.Manual.Ports, hasStayed)
		}
		if slices.ContainsFunc(cluster.PortsOf(spec), isNew) {
			return true
		}
	}
	return exposure.FindWidened(k.with(k.Manual, spec), withoutPolicy(spec)).Has(k.parts())
}

// Reapply returns a spec with the restriction, and reports whether that is safe without asking. It is not if the
// Compose file has changed the same part since, or if the manual change has also opened something.
func (k SavedRestriction) Reapply(spec *swarm.ServiceSpec) (*swarm.ServiceSpec, bool) {
	digest := func(settings cluster.ExposureSettings) string { return cluster.ExposureOf(asSpec(settings)).Digest() }
	isAsDeployed := digest(readSettings(spec, k.parts())) == digest(k.Deployed)

	restricted := k.with(k.Manual, spec)
	added := slices.DeleteFunc(listAddresses(k.Manual), strlist.Among(listAddresses(k.Deployed)))
	opens := len(added) > 0 || exposure.FindWidened(withoutPolicy(spec), restricted).Has(k.parts())
	return restricted, isAsDeployed && !opens
}

// ListSettings names the Compose keys and labels that were changed, without their values.
func (k SavedRestriction) ListSettings() (names []string) {
	if len(listClosedPorts(asSpec(k.Deployed), asSpec(k.Manual))) > 0 {
		names = append(names, "ports")
	}

	all := map[string]string{}
	maps.Copy(all, k.Deployed.Labels)
	maps.Copy(all, k.Manual.Labels)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if k.Deployed.Labels[key] != k.Manual.Labels[key] {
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
