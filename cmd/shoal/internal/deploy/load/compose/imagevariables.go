package compose

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// listImageVariables returns [cluster.VariableUse.Images]. With isCommit the env files come from Git. Their values are
// not recorded then, because a stored value would override those of all later commits.
func (s *Stack) listImageVariables(isCommit bool) (all []cluster.ImageVariable) {
	a := s.adapter
	services := map[cluster.VariableID][]string{}
	overridden := map[cluster.VariableID]bool{}
	for _, ref := range a.inputs.references {
		if !isImagePath(ref.path) || a.isAutomatic(ref.Name) {
			continue
		}

		id := cluster.VariableID{File: cluster.DotEnv, Name: ref.Name}
		ids := []cluster.VariableID{id}
		if file := a.inputs.included[ref.Name]; file != "" {
			ids = append(ids, cluster.VariableID{File: file, Name: ref.Name})
		}

		overridden[id] = ref.OverridesStored
		for _, id := range a.Stored.WithSources(ids) {
			services[id] = append(services[id], s.listServicesWithImageOf(ref.path[1])...)
		}
	}

	for _, id := range slices.SortedFunc(maps.Keys(services), cluster.VariableID.Compare) {
		v := cluster.ImageVariable{VariableID: id, Services: slices.Compact(slices.Sorted(slices.Values(services[id])))}
		stored, isStored := a.Stored.Find(id)
		switch local, isSet := a.lookup(id.Name); {
		case isStored && !overridden[id]:
			v.Value, v.Template = stored.Value, stored.Template
		case isSet && !isCommit && id.File == cluster.DotEnv:
			v.Value = local
		default:
			v.IsUnset = true
		}
		all = append(all, v)
	}
	return all
}

// isImagePath reports whether a path of a file leads to the image of a service, or of one of its hooks.
func isImagePath(path []string) bool {
	if len(path) < 3 || path[0] != "services" || path[len(path)-1] != "image" {
		return false
	}
	return len(path) == 3 || (path[2] == "pre_start" && len(path) == 5)
}

// listServicesWithImageOf returns the full names of a service and of those that may have its image by `extends`. That
// is any service if the stack does not have the named one.
func (s *Stack) listServicesWithImageOf(service string) (names []string) {
	a := s.adapter
	source := mappingAt(a.resolved, "services", service)
	image, _ := source["image"].(string)
	for _, name := range a.serviceNames() {
		if own, _ := mappingAt(a.resolved, "services", name)["image"].(string); source == nil || own == image {
			names = append(names, s.Name+"_"+name)
		}
	}
	return names
}
