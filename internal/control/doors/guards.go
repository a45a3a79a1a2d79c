package doors

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

const routerLabels = "traefik.http.routers."

// AdoptGuards returns a stack's specs with copies of the other stacks' routers that guard its services on its own host
// names. Their checks are known only by name. It calls listOthers only if the stack has a load balancer.
func AdoptGuards(
	specs map[string]swarm.ServiceSpec,
	listOthers func() map[string]swarm.ServiceSpec,
) map[string]swarm.ServiceSpec {
	own := List(nil, specs)
	if len(own.labels.balancers) == 0 {
		return specs
	}

	others := readRoutes(nil, listOthers())
	all, hosts, adopted := others.join(own.labels), own.listHosts(), maps.Clone(specs)
	isOwn := func(service string) bool { return own.labels.defs[service] != nil }
	for i, owner := range slices.Sorted(maps.Keys(others.specs)) {
		for _, r := range all.listRouters(owner) {
			if !r.IsOnEdge || !hasChecks(&r.whole) || !hasCommonKey(hosts, (&Doors{All: r.doors}).listHosts()) {
				continue
			}

			// A preview names its hosts in the order of the routers, so the copy comes last.
			name := fmt.Sprintf("zz-guard-%d-%s", i, r.Name)
			for _, service := range filter(r.whole.Services, isOwn) {
				spec := adopted[service]
				spec.Labels = maps.Clone(spec.Labels)
				maps.Copy(spec.Labels, r.copyLabels(others.specs[owner].Labels, name))
				adopted[service] = spec
			}
		}
	}
	return adopted
}

// copyLabels returns the router's labels under another name. Its checks take the place of its middlewares.
func (r *Router) copyLabels(written map[string]string, name string) map[string]string {
	copied, prefix := map[string]string{}, strings.ToLower(routerLabels+r.Name+".")
	for key, value := range written {
		if field, isOwn := strings.CutPrefix(strings.ToLower(key), prefix); isOwn && field != "middlewares" {
			copied[routerLabels+name+"."+field] = value
		}
	}

	var checks []string
	for _, c := range r.whole.Checks {
		if c.Name != "" || (c.Kind == SignIn && c.Service == r.whole.Owner) {
			checks = append(checks, cmp.Or(c.Name, "sign-in"+labels.FileSuffix))
		}
	}
	if len(checks) > 0 {
		copied[routerLabels+name+".middlewares"] = strings.Join(checks, ",")
	}
	return copied
}
