package exposure

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
)

// Widening is an address at which a check admits more than before. Any change of a check's settings counts, except the
// removal of entries.
type Widening struct {
	// Address is as for a lock, and Service serves it.
	Address, Service string
	// Check names the check, as in "login staff".
	Check string
	// Part is the part of a spec that has the check.
	Part cluster.ExposurePart
	// LosesClass means that no check of its class is left, which a lock refuses.
	LosesClass bool
}

// findWidenings compares two views of one scope by address.
func findWidenings(before, after *view) (found []Widening) {
	for _, e := range before.table {
		if before.find(e.Service) == nil || !before.index.Serves(e) {
			continue
		}

		for _, host := range before.index.ListHosts(e) {
			for _, c := range e.Checks {
				if before.hasHost(host) {
					found = append(found, findWiderRoutes(before, after, e, host, c)...)
				}
			}
		}
	}

	var had []ports
	for _, name := range before.services {
		had = append(had, before.portsOf(name)...)
	}
	for _, name := range after.services {
		for _, p := range after.portsOf(name) {
			for _, old := range had {
				if old.published.Overlaps(p.published) && (p.published.First != 0 || old.address() == p.address()) {
					found = append(found, comparePorts(old, p)...)
				}
			}
		}
		if old, spec := before.find(name), after.find(name); old != nil && spec != nil {
			found = append(found, compareEgress(old, spec)...)
		}
	}

	seen := map[Widening]bool{}
	return slices.DeleteFunc(found, func(w Widening) bool {
		isRepeated := seen[w]
		seen[w] = true
		return isRepeated
	})
}

// findWiderRoutes returns where the requests that have met one check of a route no longer do.
func findWiderRoutes(before, after *view, e *routes.Entry, host string, c routes.Check) (found []Widening) {
	rule := e.Route.Rule
	if c.Kind == routes.ClientRule && host != "" { // see listLocksOfRoute
		rule = ruleFor(host)
	}

	known := before.index.ListBypasses(host, rule, c.IsKeptBy)
	for _, w := range after.index.ListBypasses(host, rule, c.IsKeptBy) {
		checks := w.Route.ChecksAt(w.Path)
		wasOpen := slices.ContainsFunc(known, func(old routes.Bypass) bool { return w.IsWithin(old.Key()) })
		isStillUsed := c.Kind == routes.UnknownMiddleware && slices.Contains(w.Route.Router.Middlewares, c.Name)
		goesWithSignIn := c.Kind == routes.OriginCheck && !(routes.Check{Kind: routes.SignIn}).IsKeptBy(checks)
		if !wasOpen && !isStillUsed && !goesWithSignIn {
			losesClass := c.Class() != "" && !routes.HasClass(c.Class())(checks)
			found = append(found, Widening{w.Address(), w.Route.Service, c.String(), cluster.PartRoutes, losesClass})
		}
	}
	return found
}

func comparePorts(old, p ports) (found []Widening) {
	add := func(check string, part cluster.ExposurePart, losesClass bool) {
		found = append(found, Widening{p.address(), p.spec.Name, check, part, losesClass})
	}

	for _, lock := range old.listLocks() {
		switch {
		case !p.satisfies(lock):
			add(string(lock.Class), cluster.PortAccess, true)
		case lock.Class == cluster.LockNetwork && !p.isOnlyOnLoopback() &&
			!reach.CoverSubnets(old.options.From.Subnets(), p.options.From.Subnets()):
			add(string(lock.Class), cluster.PortAccess, false)
		}
	}

	// Without the label, a cloud's load balancer forwards to the ports that have no bind address.
	wasOn, wasSet := readBalancerLabel(old.spec)
	isOn, isSet := readBalancerLabel(p.spec)
	if (wasSet && !wasOn && (isOn || !isSet)) || (!wasOn && isOn && old.options.IsRestricted() &&
		!p.isOnlyOnLoopback()) {
		add("label "+cluster.LabelBalancer, cluster.PartPortLimits, false)
	}
	return found
}

func readBalancerLabel(spec *swarm.ServiceSpec) (isOn, isSet bool) {
	isOn, err := strconv.ParseBool(spec.Labels[cluster.LabelBalancer])
	return isOn, err == nil
}

func compareEgress(old, spec *swarm.ServiceSpec) []Widening {
	had, _ := cluster.EgressOf(old.Labels) // both are validated
	has, _ := cluster.EgressOf(spec.Labels)
	if had.Covers(has) {
		return nil
	}
	return []Widening{{spec.Name, spec.Name, string(cluster.LockEgress), cluster.PartEgress, !hasEgressList(spec)}}
}

// CompareSpecs returns where an earlier spec of a service admits more than its current one. Unlike a lock, it also
// compares an address with the one that has replaced it.
func CompareSpecs(current, earlier *swarm.ServiceSpec) []Widening {
	turnedOn := turnRoutesOn(current)
	turnedOn.Name = earlier.Name

	now, then := newViewOfSpecs(nil, turnedOn), newViewOfSpecs(nil, *earlier)
	return slices.Concat(findWidenings(now, then), findReplacedHosts(now, then), findReplacedPorts(now, then))
}

func (v *view) listHosts() (hosts []string) {
	for _, e := range v.table {
		hosts = append(hosts, v.index.ListHosts(e)...)
	}
	return hosts
}

// listServing returns the routes that lead to a service.
func (v *view) listServing() routes.Table {
	return slices.DeleteFunc(slices.Clone(v.table), func(e *routes.Entry) bool {
		return v.listOpenSchemes(e, v.index.ListHosts(e)[0]) == nil
	})
}

// findReplacedHosts finds the earlier host names that have been replaced by new ones, and lack a check which all routes
// have now.
func findReplacedHosts(now, then *view) (found []Widening) {
	hosts, earlierHosts, serving := now.listHosts(), then.listHosts(), now.listServing()
	if len(serving) == 0 || !slices.ContainsFunc(hosts, func(h string) bool {
		return !slices.Contains(earlierHosts, h)
	}) {
		return nil
	}

	for _, e := range then.listServing() {
		isLost := func(c routes.Check) bool { return !c.IsKeptBy(e.Checks) }
		if slices.ContainsFunc(serving, func(other *routes.Entry) bool {
			return !slices.ContainsFunc(other.Checks, isLost)
		}) {
			continue
		}

		c := serving[0].Checks[slices.IndexFunc(serving[0].Checks, isLost)]
		for _, host := range then.index.ListHosts(e) {
			if !slices.Contains(hosts, host) {
				losesClass := c.Class() != "" && !routes.HasClass(c.Class())(e.Checks)
				found = append(found, Widening{routes.FormatAddress(host, ""), e.Service, c.String(),
					cluster.PartRoutes, losesClass})
			}
		}
	}
	return found
}

// findReplacedPorts finds the earlier ports that have been replaced: by a port with another number and a stricter
// check, or by routes that all have a login or an allowlist.
func findReplacedPorts(now, then *view) (found []Widening) {
	current, serving := now.portsOf(then.services[0]), now.listServing()
	for _, p := range then.portsOf(then.services[0]) {
		if slices.ContainsFunc(current, func(other ports) bool { return other.address() == p.address() }) {
			continue
		}

		i := slices.IndexFunc(current, func(other ports) bool { return other.targets().Overlaps(p.targets()) })
		if i >= 0 {
			found = append(found, comparePorts(current[i], p)...)
			continue
		}

		leadsThere := func(e *routes.Entry) bool {
			return mayOverlap(listTargets(reach.PortRange{}, e.Target()), p.targets())
		}
		isOpen := func(e *routes.Entry) bool {
			return !slices.ContainsFunc(e.Checks, func(c routes.Check) bool { return c.Class() != "" })
		}
		if !slices.ContainsFunc(serving, leadsThere) || slices.ContainsFunc(serving, isOpen) ||
			!findReach(nil, p.spec.Labels, &p.options).IsEverybody() {
			continue
		}

		w := Widening{p.address(), p.spec.Name, serving[0].Checks[0].String(), cluster.PortAccess, true}
		if len(then.table) == 0 { // the service would have neither the port nor a route
			w.Part |= cluster.PartRoutes
		}
		found = append(found, w)
	}
	return found
}

// KeepStackClosed changes back, a spec to which an automatic rollback returns, so that it publishes no port that the
// stack's current specs have removed or narrowed, and widens no middleware that has moved to one of them. A port that
// has only moved, or that a route has replaced, returns. It returns the names of what it has kept.
func KeepStackClosed(back *swarm.ServiceSpec, current map[string]swarm.ServiceSpec) (kept []string) {
	own, exists := current[back.Name]

	var published []ports
	for _, name := range slices.Sorted(maps.Keys(current)) {
		published = append(published, listPorts(new(current[name]))...)
		kept = append(kept, keepMovedMiddlewares(back, own, current[name])...)
	}

	hasNewRoute := exists && len(ListRoutes(own)) > 0 && len(ListRoutes(*back)) == 0
	for _, p := range listPorts(back) {
		successors := slices.DeleteFunc(slices.Clone(published), func(other ports) bool {
			isMoved := other.targets().Overlaps(p.targets()) && (other.spec.Name == back.Name || !exists)
			return !isMoved && (p.published.First == 0 || !other.published.Overlaps(p.published))
		})

		isClosed := len(successors) == 0 && !hasNewRoute
		for _, other := range successors[:min(len(successors), 1)] {
			for _, lock := range other.listLocks() {
				if !p.satisfies(lock) {
					isClosed = isClosed || !p.setLabel(back, portLabels[lock.Class], lock.Value)
					kept = append(kept, "port restrictions")
				}
			}
		}
		if isClosed {
			RemovePorts(back, func(port swarm.PortConfig) bool {
				return p.published.Covers(RangeOf(port)) &&
					p.targets().Overlaps(listTargets(RangeOf(port), port.TargetPort))
			})
			kept = append(kept, "closed ports")
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(kept)))
}

// RemovePorts removes some ports from a spec, with the allowlists that would then name no port and make it invalid.
func RemovePorts(spec *swarm.ServiceSpec, isRemoved func(swarm.PortConfig) bool) {
	spec.EndpointSpec.Ports = slices.DeleteFunc(spec.EndpointSpec.Ports, isRemoved)
	maps.DeleteFunc(spec.Labels, func(key, _ string) bool {
		suffix, isList := strings.CutPrefix(key, cluster.LabelPublishFrom+".")
		named, _ := reach.ParsePortRange(suffix) // validated with the spec
		isNamed := func(p swarm.PortConfig) bool { return named.Covers(RangeOf(p)) }
		return isList && !slices.ContainsFunc(cluster.PortsOf(spec), isNamed)
	})
}
