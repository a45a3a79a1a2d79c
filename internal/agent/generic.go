package agent

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// genericResourceEnv returns the environment variables that list a container's generic resources. As in Docker,
// DOCKER_RESOURCE_<KIND> is set to a count or to comma-separated names.
func genericResourceEnv(resources []swarm.GenericResource) []string {
	values := map[string][]string{}
	for _, r := range resources {
		if d := r.DiscreteResourceSpec; d != nil {
			values[d.Kind] = append(values[d.Kind], strconv.FormatInt(d.Value, 10))
		}

		if n := r.NamedResourceSpec; n != nil {
			values[n.Kind] = append(values[n.Kind], n.Value)
		}
	}

	var env []string
	for _, kind := range slices.Sorted(maps.Keys(values)) {
		env = append(env, strings.ToUpper("DOCKER_RESOURCE_"+kind)+"="+strings.Join(values[kind], ","))
	}

	return env
}
