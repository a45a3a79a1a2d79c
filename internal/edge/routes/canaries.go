package routes

import (
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// markCanaries adds the canaries of a service whose Tasks are in c.
//
// Requests are counted by version, so each backend with the version on trial is marked. That includes a replica which
// an earlier, unfinished update has left with it.
func markCanaries(c *httproute.Config, svc *cluster.Service) {
	if !svc.InCanaryPhase() {
		return
	}

	name := svc.Spec.Name
	addrs := c.Backends[name]
	version := cluster.TemplateVersion(&svc.Spec.TaskTemplate)
	onTrial := slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return c.Tasks[a].Version != version })
	if len(onTrial) == 0 || len(onTrial) == len(addrs) { // there is nothing to draw between
		return
	}

	if c.Canaries == nil {
		c.Canaries = map[string]httproute.Canaries{}
	}
	c.Canaries[name] = httproute.Canaries{Share: svc.Canary.Share, Addrs: onTrial}
}
