package routes

import (
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// MarkCanaries sets the Canaries of c, which [DescribeBackends] has described.
//
// Requests are counted by version, so each backend with the version on trial is marked. That includes a replica which
// an earlier, unfinished update has left with it.
func MarkCanaries(c *httproute.Config, snap *store.Snapshot) {
	for name, addrs := range c.Backends {
		svc, _ := snap.ServiceByName(name)
		if !svc.OnTrial() {
			continue
		}

		version := cluster.TemplateVersion(&svc.Spec.TaskTemplate)
		onTrial := slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return c.Tasks[a].Version != version })
		if len(onTrial) == 0 || len(onTrial) == len(addrs) { // there is nothing to draw between
			continue
		}

		if c.Canaries == nil {
			c.Canaries = map[string]httproute.Canaries{}
		}
		c.Canaries[name] = httproute.Canaries{Share: svc.Canary.Share, Addrs: onTrial}
	}
}

// ForOlderEdge returns c for the edge of version 0.2.0. That neither keeps to a share nor counts, so it gets no canary.
func ForOlderEdge(c *httproute.Config) *httproute.Config {
	out := c.WithoutExtensions()
	out.Backends, out.Canaries = maps.Clone(c.Backends), nil
	for name, canaries := range c.Canaries {
		isCanary := func(a netip.Addr) bool { return slices.Contains(canaries.Addrs, a) }
		out.Backends[name] = slices.DeleteFunc(slices.Clone(c.Backends[name]), isCanary)
	}
	return out
}
