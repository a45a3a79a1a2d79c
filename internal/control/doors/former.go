package doors

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// This file is the one owner of what a stack had closed before. Without it, `compose down` and a deploy, or two deploys
// of which the first removes a port, would open what a single deploy may not.

// WithFormer returns the list of a stack that also knows the stack's former services. It changes only what a comparison
// that starts from the list finds.
func (l *Doors) WithFormer(former []cluster.FormerService) *Doors {
	with := *l
	with.former = former
	return &with
}

// WithDropped returns the list of a stack whose files no longer have the named services, although these still run or
// are expected back. In a comparison that ends at the list, a new service may be one of them under another name.
func (l *Doors) WithDropped(names []string) *Doors {
	with := *l
	with.dropped = names
	return &with
}

// InMaintenance returns the list of a stack whose maintenance closes all its routes, so [Remember] keeps them all.
func (l *Doors) InMaintenance() *Doors {
	with := *l
	with.isInMaintenance = true
	return &with
}

// Remember returns the former services of a stack after a change. before must know the earlier ones. isRemoval means
// that a request only removes services, which says nothing about the stack's files.
//
// What the change brings back is forgotten only by a later change, since a deploy may fail before it gets that far.
func Remember(before, after *Doors, isRemoval bool) []cluster.FormerService {
	var all []cluster.FormerService
	had := before.listKeys()
	for _, f := range before.former {
		_, isBack := before.specs[f.Name]
		f.IsExpected = f.IsExpected && !isBack && !slices.Contains(after.dropped, f.Name)
		f.Lost = filter(f.Lost, func(key string) bool { return f.IsExpected || !had[key] })
		all = append(all, f)
	}

	isKept := func(f cluster.FormerService) bool { return f.IsExpected || len(f.Lost) > 0 }
	if !slices.ContainsFunc(all, isKept) && !before.closesAnything() {
		return nil
	}

	has := after.listKeys()
	for _, name := range slices.Sorted(maps.Keys(before.specs)) {
		if f, isNeeded := before.describeFormer(name, after, has, isRemoval); isNeeded {
			all = append(all, f)
		}
	}

	if !isRemoval {
		forgetServed(all, after)
	}
	return filter(all, isKept)
}

// closesAnything reports whether any door, middleware, egress list or maintenance keeps somebody out or in.
func (l *Doors) closesAnything() bool {
	hasEgressList := func(spec swarm.ServiceSpec) bool { return spec.Labels[cluster.LabelEgress] != "" }
	return l.isInMaintenance || l.hasChecks() || slices.ContainsFunc(l.All, isHidden) ||
		slices.ContainsFunc(slices.Collect(maps.Values(l.specs)), hasEgressList)
}

func middlewareKey(name string) string { return "middleware " + name }

// egressKey stands for a service with an egress list. It counts as lost until the stack has a service of that name.
func egressKey(service string) string { return "egress " + service }

// listKeys returns the set of the addresses, middlewares and services, as [cluster.FormerService.Lost] names them.
func (l *Doors) listKeys() map[string]bool {
	keys := l.ListAddresses()
	for name := range l.specs {
		keys[egressKey(name)] = true
	}
	for name := range l.labels.middlewares {
		keys[middlewareKey(name)] = true
	}
	return keys
}

// describeFormer returns a service with what a change takes from it, and reports whether a later check needs that. Open
// addresses go with the closed ones, or they would look like new ways around the checks when the same file returns.
func (l *Doors) describeFormer(name string, after *Doors, has map[string]bool, isRemoval bool) (
	f cluster.FormerService,
	isNeeded bool,
) {
	spec := new(l.specs[name])
	_, stays := after.specs[name]
	f = cluster.FormerService{
		Name:            name,
		Image:           cluster.ImageOf(spec),
		UsesHostNetwork: usesHostNetwork(spec),
		IsExpected:      isRemoval && !stays,
	}

	// A service that is expected back keeps even an address that it has shared with another.
	for _, d := range l.All {
		if d.Owner == name && (f.IsExpected || !has[d.Address]) {
			isClosed := hasChecks(d) || isHidden(d) || (l.isInMaintenance && !d.isPort())
			f.Lost, isNeeded = append(f.Lost, d.Address), isNeeded || isClosed
		}
	}
	for middleware := range l.labels.defs[name].Middlewares {
		if key := middlewareKey(middleware); !has[key] {
			f.Lost, isNeeded = append(f.Lost, key), true
		}
	}
	if !stays && spec.Labels[cluster.LabelEgress] != "" {
		if !isNeeded && !f.IsExpected {
			f.Lost = nil
		}
		f.Lost, isNeeded = append(f.Lost, egressKey(name)), true
	}
	f.Lost = slices.Compact(slices.Sorted(slices.Values(f.Lost)))

	// The store gives empty lists back as nil, and equal records must stay equal.
	if labels := cluster.ExposureOf(spec).Labels(cluster.AllOfAccess); len(labels) > 0 {
		f.Exposure.Labels = labels
	}
	f.Exposure.Ports = append(f.Exposure.Ports, cluster.PortsOf(spec)...)
	return f, isNeeded || f.IsExpected
}

// forgetServed forgets the paths that have fallen to a wider route. The safety checks have judged that already.
func forgetServed(all []cluster.FormerService, after *Doors) {
	has := after.listKeys()
	for i, f := range all {
		for _, d := range ListOne(specOf(f)).All {
			if !d.isPort() && !has[d.Address] && after.Serves(d) {
				all[i].Lost = filter(all[i].Lost, func(key string) bool { return key != d.Address })
			}
		}
	}
}

// specOf returns a spec with all that is known of a former service.
func specOf(f cluster.FormerService) *swarm.ServiceSpec {
	spec := &swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{Ports: slices.Clone(f.Exposure.Ports)}}
	spec.Name, spec.Labels = f.Name, maps.Clone(f.Exposure.Labels)
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: f.Image}
	if f.UsesHostNetwork {
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: cluster.HostNetwork}}
	}
	return spec
}

// ListExpected returns, by name, what is known of the specs of the removed services that the stack's files still have.
func ListExpected(former []cluster.FormerService) map[string]swarm.ServiceSpec {
	specs := map[string]swarm.ServiceSpec{}
	for _, f := range former {
		if f.IsExpected {
			specs[f.Name] = *specOf(f)
		}
	}
	return specs
}

// ListPrunedWithEgress returns, by name, what is known of the services that have left the files with an egress list.
func ListPrunedWithEgress(former []cluster.FormerService) map[string]swarm.ServiceSpec {
	specs := map[string]swarm.ServiceSpec{}
	for _, f := range former {
		if !f.IsExpected && slices.Contains(f.Lost, egressKey(f.Name)) {
			specs[f.Name] = *specOf(f)
		}
	}
	return specs
}

// recall returns the list as it would be if the stack still had its former services and doors.
func (l *Doors) recall() *Doors {
	specs := map[string]swarm.ServiceSpec{}
	for _, f := range l.former {
		specs[f.Name] = *specOf(f)
	}
	maps.Copy(specs, l.specs)

	recalled := &Doors{specs: specs, lent: map[string]*Door{}}
	recalled.All, recalled.routers = slices.Clone(l.All), slices.Clone(l.routers)

	routes, has := readRoutes(nil, specs), l.listKeys()
	routes.lenders = l.labels.lenders
	for _, f := range l.former {
		isLost := func(key string) bool { return !has[key] && slices.Contains(f.Lost, key) }
		_, isBack := l.specs[f.Name]
		routes.read(f.Name, *specOf(f))
		then := routes.list([]string{f.Name})

		for _, d := range filter(then.All, func(d *Door) bool { return isLost(d.Address) }) {
			d.isFormer, d.isRetired = true, isBack || !f.IsExpected
			recalled.All = append(recalled.All, d)
			if !d.isPort() && !d.Router.whole.isFormer {
				d.Router.whole.isFormer, recalled.routers = true, append(recalled.routers, d.Router)
			}
		}
		for name, d := range then.lent {
			if isLost(middlewareKey(name)) {
				d.isFormer, recalled.lent[name] = true, d
			}
		}
	}

	recalled.sortRouters()
	return recalled
}

// findReopenings returns the openings at the doors that before has lost.
func findReopenings(before, after *Doors) []Opening {
	if len(before.former) == 0 {
		return nil
	}

	c := &comparison{before: before.recall(), after: after, live: before}
	return filter(c.run(), func(o Opening) bool { return o.Closed.isFormer })
}

// isStillAWay reports whether an old door says anything about who may reach a service by a new one. A debugger's port
// that has gone long ago says nothing about a site, and neither does a door whose place another has taken.
func (c *comparison) isStillAWay(old, d *Door, service string) bool {
	if !old.isRetired {
		return true
	}

	hasTakenItsPlace := func(o *Door) bool {
		return !o.isRetired && o.mayShareTarget(old) && (o.isPort() || !old.isPort())
	}
	return d.mayShareTarget(old) && !slices.ContainsFunc(c.ways[way{service: service}], hasTakenItsPlace)
}

// isRemoved reports whether a service of before is only a former one.
func (c *comparison) isRemoved(service string) bool {
	if c.live == nil {
		return false
	}

	_, exists := c.live.specs[service]
	return !exists
}
