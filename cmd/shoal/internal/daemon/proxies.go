package daemon

import (
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
)

// AddProxies adds the proxies that config.json has for the current daemon to a service's environment, as `run` does
// for a container. It skips a variable that the service sets itself, in upper or lower case.
func AddProxies(cli command.Cli, spec *swarm.ContainerSpec) {
	own := map[string]bool{}
	for _, variable := range spec.Env {
		name, _, _ := strings.Cut(variable, "=")
		own[strings.ToUpper(name)] = true
	}

	proxies := cli.ConfigFile().ParseProxyConfig(cli.DockerEndpoint().Host, nil)
	for _, name := range slices.Sorted(maps.Keys(proxies)) {
		if !own[strings.ToUpper(name)] {
			spec.Env = append(spec.Env, name+"="+*proxies[name])
		}
	}
}
