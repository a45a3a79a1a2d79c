package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/docker/cli/cli/compose/template"
	"github.com/docker/cli/cli/compose/types"
)

// This file substitutes variables and merges files as the Docker CLI does, which deviates from the Compose
// specification. The result is never deployed. It shows which values would change in a stack that Docker deployed.

// ReadAsDocker returns the stack that the Docker CLI makes of the same files, without the parts that it refuses.
func (s *Stack) ReadAsDocker() *Stack {
	a := newAdapter(s.adapter.Options, s.adapter.dir)
	a.readsAsDocker = true
	a.Edge = nil
	a.dotEnv = s.adapter.dotEnv
	a.given, a.referenced = s.adapter.given, s.adapter.referenced
	for _, file := range a.given {
		// Docker has no include or extends. They are resolved as usual, so that they cause no difference.
		file.dict = cloneValue(file.written)
		a.files = append(a.files, tidy(a.expandFile(file, nil), "").(map[string]any))
	}

	a.adapt()
	return cmp.Or(a.buildStack(s.Name), &Stack{})
}

// substituteAsDocker leaves what it refuses to the specification, so that it hides no other value of the file.
func (a *adapter) substituteAsDocker(text string) (string, []finding) {
	out, err := template.Substitute(text, a.lookup)
	if err != nil {
		out, _ = a.substitute(text)
	}
	return out, nil
}

// mergeListsAsDocker redoes the loader's merge of ports, secrets and configs. The loader keeps one entry per published
// port number and per source, and so loses a second protocol, ports without a number and a secret's second target.
func (a *adapter) mergeListsAsDocker(cfg *types.Config) error {
	merged := map[string]types.ServiceConfig{}
	for _, f := range a.files {
		one, err := a.runLoader(f)
		if err != nil {
			return err
		}

		for _, s := range one.Services {
			base := merged[s.Name]
			s.Ports = replace(base.Ports, s.Ports, portKeyOf)
			s.Secrets = replace(base.Secrets, s.Secrets, func(r types.ServiceSecretConfig) string { return r.Source })
			s.Configs = replace(base.Configs, s.Configs, func(r types.ServiceConfigObjConfig) string {
				return r.Source
			})
			merged[s.Name] = s
		}
	}

	for i := range cfg.Services {
		s := &cfg.Services[i]
		s.Ports, s.Secrets, s.Configs = merged[s.Name].Ports, merged[s.Name].Secrets, merged[s.Name].Configs
	}

	return nil
}

// replace returns the entries of base whose key does not occur in later, followed by later.
func replace[T any, K comparable](base, later []T, key func(T) K) []T {
	replaced := map[K]bool{}
	for _, e := range later {
		replaced[key(e)] = true
	}
	return append(slices.DeleteFunc(base, func(e T) bool { return replaced[key(e)] }), later...)
}

// listOrder is the order that the Docker CLI gives to a service's mounts and dependencies. It has no meaning, but
// another order would make an unchanged file update the service.
type listOrder struct {
	mountsSorted bool     // by target
	dependencies []string // as mentioned; the last mention counts
}

// noteOrder records the order of the lists of a file's services, before the file is merged into base.
func (a *adapter) noteOrder(base, file map[string]any) {
	for name := range mappingAt(file, "services") {
		order, earlier := a.order[name], mappingAt(base, "services", name)
		order.mountsSorted = order.mountsSorted || earlier["volumes"] != nil || earlier["tmpfs"] != nil ||
			earlier["shm_size"] != nil

		dependsOn := mappingAt(file, "services", name)["depends_on"]
		order.dependencies = append(order.dependencies, slices.Sorted(maps.Keys(mappingOf(dependsOn)))...)
		for _, entry := range asList(dependsOn) {
			if text, ok := entry.(string); ok {
				text, _ = a.substitute(text)
				order.dependencies = append(order.dependencies, text)
			}
		}

		a.order[name] = order
	}
}

func (o listOrder) sortMounts(mounts []types.ServiceVolumeConfig) {
	if o.mountsSorted {
		slices.SortStableFunc(mounts, func(x, y types.ServiceVolumeConfig) int {
			return cmp.Compare(x.Target, y.Target)
		})
	}
}

func (o listOrder) sortDependencies(deps []dependency) {
	position := map[string]int{}
	for i, name := range o.dependencies {
		position[name] = i
	}
	slices.SortStableFunc(deps, func(x, y dependency) int { return position[x.service] - position[y.service] })
}
