package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/container"
)

// readContainerName makes container_name an alias of the service on all its networks.
func (a *adapter) readContainerName(name string) {
	var alias string
	for s := range a.definitions(name) {
		if v, ok := s["container_name"].(string); ok {
			alias = a.text(v)
		}
	}

	switch {
	case alias == "", alias == name:
	case !a.IsComposeMode:
		a.warnIgnored("that name will not resolve: use the service's name, or "+switchMode,
			"services", name, "container_name")
	default:
		for _, network := range a.networksOf(name) {
			a.addAlias(name, network, alias)
		}
	}
}

// readLinks makes the service start after those that it links to, and gives these the links' aliases.
func (a *adapter) readLinks(name string) {
	if !a.IsComposeMode {
		if a.hasKey(name, "links") {
			a.warnIgnored("they neither order the start nor add a name: "+switchMode, "services", name, "links")
		}
		return
	}

	for i, link := range a.takeList(name, "links") {
		target, alias, _ := strings.Cut(a.text(link), ":")
		at := []string{name, "links", strconv.Itoa(i)}
		if !a.checkDefined(name, target, at...) {
			continue
		}

		a.dependOn(name, target)
		if alias != "" && alias != target {
			a.addLinkAlias(name, target, alias, at)
		}
	}
}

// addLinkAlias gives target an alias on the networks that it shares with the service. Under Compose only the service
// would see it. Here all do, so it must not be another's name.
func (a *adapter) addLinkAlias(name, target, alias string, at []string) {
	shared := slices.DeleteFunc(a.networksOf(name), func(n string) bool {
		return !slices.Contains(a.networksOf(target), n)
	})
	if len(shared) == 0 {
		a.warn(fmt.Sprintf("services.%s.links: %s will not resolve: put %[1]s and %[3]s on one network",
			name, alias, target), at...)
	}

	for _, network := range shared {
		for _, other := range a.serviceNames() {
			if other != target && a.answersTo(other, network, alias) {
				a.refuse(fmt.Sprintf("services.%s.links: %s is already a name of service %s on network %s, "+
					"and would resolve to both: use the name %s", name, alias, other, network, target), at...)
				return
			}
		}

		a.addAlias(target, network, alias)
	}
}

// networksOf returns the sorted keys of the service's networks that have names, unlike the host's.
func (a *adapter) networksOf(name string) (networks []string) {
	for s := range a.definitions(name) {
		networks = slices.AppendSeq(networks, maps.Keys(mappingAt(s, "networks")))
		list, _ := s["networks"].([]any)
		for _, network := range list {
			networks = append(networks, a.text(network))
		}
	}
	if len(networks) == 0 {
		networks = []string{"default"}
	}

	slices.Sort(networks)
	return slices.DeleteFunc(slices.Compact(networks), func(key string) bool {
		return slices.ContainsFunc(a.files, func(f map[string]any) bool {
			network := mappingAt(f, "networks", key)
			fullName, _ := network["name"].(string)
			if fullName == "" && network["external"] == true {
				fullName = key
			}

			return !container.NetworkMode(fullName).IsUserDefined()
		})
	})
}

// answersTo reports whether alias is a name of the service on a network.
func (a *adapter) answersTo(name, network, alias string) bool {
	for s := range a.definitions(name) {
		if slices.Contains(asList(mappingAt(s, "networks", network)["aliases"]), any(alias)) {
			return true
		}
	}

	return slices.Contains(a.extrasOf(name).aliases[network], alias) ||
		name == alias && slices.Contains(a.networksOf(name), network)
}

func (a *adapter) addAlias(name, network, alias string) {
	if !a.answersTo(name, network, alias) {
		e := a.extrasOf(name)
		e.aliases[network] = append(e.aliases[network], alias)
	}
}

// applyAliases adds the aliases from container_name and links to a loaded service.
func (e *extras) applyAliases(s *types.ServiceConfig) {
	if len(e.aliases) > 0 && len(s.Networks) == 0 {
		s.Networks = map[string]*types.ServiceNetworkConfig{"default": nil}
	}

	for key, network := range s.Networks {
		if len(e.aliases[key]) == 0 {
			continue
		}
		if network == nil {
			network = &types.ServiceNetworkConfig{}
		}

		network.Aliases = append(network.Aliases, e.aliases[key]...)
		s.Networks[key] = network
	}
}
