package compose

import (
	"cmp"
	"io"
	"maps"
	"slices"
)

// A deploy of some services must not fail for errors in the others. Those are still read as far as possible, because a
// service's spec depends on which others share its folders. Their findings wait until [Stack.CheckServices].

// object names a service, a network, a secret or a config of the files.
type object struct{ section, name string }

// deferredSections lacks volumes, because a misread name could make a command act on the wrong data.
var deferredSections = []string{"networks", "secrets", "configs"}

func objectAt(path []string) object {
	if len(path) < 2 {
		return object{}
	}
	return object{path[0], path[1]}
}

// isDeferred reports whether the findings about an object wait until the deploy has chosen its services.
func (a *adapter) isDeferred(o object) bool {
	if !a.DefersUnnamed {
		return false
	}

	_, isDefined := mappingAt(a.resolved, o.section)[o.name]
	isKnownKind := o.section == "services" || slices.Contains(deferredSections, o.section)
	return isDefined && isKnownKind && !a.findUsed(a.Named)[o]
}

// findUsed returns the services, and the objects from which their specs are made.
func (a *adapter) findUsed(services []string) map[object]bool {
	used := map[object]bool{{"networks", "default"}: true}
	for queue := slices.Clone(services); len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if used[object{"services", name}] {
			continue
		}
		used[object{"services", name}] = true

		service := mappingAt(a.resolved, "services", name)
		for _, section := range deferredSections {
			for _, source := range listSources(service[section]) {
				used[object{section, source}] = true
			}
		}
		for _, source := range listSources(mappingAt(service, "build")["secrets"]) {
			used[object{"secrets", source}] = true
		}

		queue = append(queue, a.extrasOf(name).tiedTo...)
	}
	return used
}

// listSources returns the names of the objects in a service's networks, secrets or configs.
func listSources(value any) []string {
	names := slices.Collect(maps.Keys(mappingOf(value)))
	for _, entry := range asList(value) {
		name, isShort := entry.(string)
		if !isShort {
			name, _ = mappingOf(entry)["source"].(string)
		}
		names = append(names, name)
	}
	return names
}

// deferFindings moves the findings that have to wait into a.deferred.
func (a *adapter) deferFindings() {
	var kept []finding
	for _, f := range a.findings {
		if a.isDeferred(f.about) {
			a.deferred = append(a.deferred, f)
		} else {
			kept = append(kept, f)
		}
	}
	a.findings = kept
}

// CheckServices reports what [Options.DefersUnnamed] has held back about these services, as [Load] would. It also drops
// the external networks that none of them uses.
func (s *Stack) CheckServices(services []string, w io.Writer) error {
	a := s.adapter
	used := a.findUsed(services)

	isUsedNetwork := map[string]bool{}
	for key, network := range s.config.Networks {
		name := cmp.Or(network.Name, key)
		isUsedNetwork[name] = isUsedNetwork[name] || used[object{"networks", key}]
	}
	s.ExternalNetworks = slices.DeleteFunc(s.ExternalNetworks, func(name string) bool { return !isUsedNetwork[name] })

	a.findings = slices.DeleteFunc(slices.Clone(a.deferred), func(f finding) bool { return !used[f.about] })
	return report(groupWarnings(a.sortedFindings()), w)
}

// CheckDeployed returns the errors of [Stack.CheckServices] for the services whose full names isDeployed accepts.
func (s *Stack) CheckDeployed(isDeployed func(service string) bool) error {
	var services []string
	for name := range mappingAt(s.adapter.resolved, "services") {
		if isDeployed(s.namespace.Scope(name)) {
			services = append(services, name)
		}
	}
	return s.CheckServices(services, io.Discard)
}
