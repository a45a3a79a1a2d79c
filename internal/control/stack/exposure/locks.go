package exposure

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
)

// This file derives locks from the checks of running services, and finds the bypasses of a lock.

// lockKey identifies a lock among those of all stacks.
type lockKey struct {
	holder     string
	class      cluster.LockClass
	host, rule string
	address    string // of ports or an egress list
}

func keyOf(holder string, lock cluster.Lock) lockKey {
	key := lockKey{
		holder: holder,
		class:  lock.Class,
		host:   lock.Host,
		rule:   lock.Rule,
	}
	switch {
	case lock.Class == cluster.LockEgress:
		key.address = lock.Owner
	case lock.Rule == "":
		key.address = formatPorts(lock.Ports, lock.Owner, lock.Target)
	}
	return key
}

// lockWithHolder is a lock with the ID of the [cluster.Locks] record to which it belongs, whether it is stored there or
// not.
type lockWithHolder struct {
	cluster.Lock
	holder string
}

func (l lockWithHolder) key() lockKey { return keyOf(l.holder, l.Lock) }

// listAddresses returns the addresses by which people name a lock.
func (v *view) listAddresses(lock cluster.Lock) []string {
	if lock.Rule == "" {
		return []string{keyOf("", lock).address}
	}
	return v.index.ListAddresses(lock.Host, lock.Rule)
}

// listLiveLocks returns a lock for each check in the view's scope, without exceptions.
func (v *view) listLiveLocks() (locks []lockWithHolder) {
	for _, e := range v.table {
		if spec := v.find(e.Service); spec != nil && v.hasEdge {
			for _, lock := range v.listLocksOfRoute(e) {
				locks = append(locks, lockWithHolder{lock, cluster.LockHolderOf(spec)})
			}
		}
	}

	for _, name := range v.services {
		spec := v.find(name)
		if spec == nil {
			continue
		}

		for _, p := range v.portsOf(name) {
			for _, lock := range p.listLocks() {
				locks = append(locks, lockWithHolder{lock, cluster.LockHolderOf(spec)})
			}
		}

		// A policy keeps its own egress list in force.
		if own := policy.Fill(nil, *spec); hasEgressList(&own) {
			lock := cluster.Lock{Class: cluster.LockEgress, Owner: name, Value: own.Labels[cluster.LabelEgress]}
			locks = append(locks, lockWithHolder{lock, cluster.LockHolderOf(spec)})
		}
	}
	return locks
}

func hasEgressList(spec *swarm.ServiceSpec) bool {
	egress, _ := cluster.EgressOf(spec.Labels) // validated with the spec
	return !egress.Covers(nil)
}

func (v *view) listLocksOfRoute(e *routes.Entry) (locks []cluster.Lock) {
	for _, host := range v.index.ListHosts(e) {
		if !v.hasHost(host) || len(v.index.ListAddresses(host, e.Route.Rule)) == 0 {
			continue
		}

		for _, c := range e.Checks {
			lock := e.NewLock(host, c.Class())
			if c.Kind == routes.ClientRule {
				// A ClientIP rule restricts access only if it is the host's only rule. Beside other routers, it merely
				// chooses which of them a client gets.
				if host == "" || !v.hasOneRule(host) {
					continue
				}
				lock.Rule = ruleFor(host)
			}
			if lock.Class != "" {
				locks = append(locks, lock)
			}
		}
	}
	return locks
}

func ruleFor(host string) string { return "Host(`" + host + "`)" }

// hasOneRule reports whether all routers that name a host and lead to a service have the same rule.
func (v *view) hasOneRule(host string) bool {
	var rules []string
	for _, e := range v.index.RoutesNaming(host) {
		if v.listOpenSchemes(e, host) != nil {
			rules = append(rules, e.Route.Rule)
		}
	}
	return len(slices.Compact(rules)) == 1
}

// listOpenSchemes returns the schemes over which a route passes a host's requests on to a service.
func (v *view) listOpenSchemes(e *routes.Entry, host string) (schemes []string) {
	for _, scheme := range e.Schemes() {
		if v.index.Serves(e) && e.Forwards(scheme, host) {
			schemes = append(schemes, scheme)
		}
	}
	return schemes
}

// bypass is a route or port at which visitors get past a lock's check.
type bypass struct {
	cluster.LockException
	address string
	// route is set if the bypass is a route at the lock's own address, and published if it is a port.
	route     *routes.Bypass
	published reach.PortRange
	// host is set for a route at another address that leads to the same container port.
	host string
	// hasUnknownTarget means that a route names no container port, so that it is assumed to lead to the locked one.
	hasUnknownTarget bool
}

// canBeBlocked reports whether the edge blocks the bypass once the lock is stored, unless it is an exception.
func (w bypass) canBeBlocked() bool { return w.route != nil }

func (p ports) newBypass(isBeside bool) bypass {
	return bypass{
		LockException: cluster.LockException{Bypass: p.address(), Service: p.spec.Name, IsBeside: isBeside},
		address:       p.address(),
		published:     p.published,
	}
}

func newNamedBypass(address, service string, isBeside bool) bypass {
	return bypass{LockException: cluster.LockException{Bypass: address, Service: service, IsBeside: isBeside},
		address: address}
}

func (w bypass) isWithin(e cluster.LockException) bool {
	if w.route != nil {
		return w.route.IsWithin(e.Bypass)
	}

	if e.IsPartial && !w.IsPartial {
		return false
	}

	allowed, isPort := reach.ParsePortRange(e.Bypass)
	return e.Bypass == w.Bypass || e.Bypass == w.host ||
		(isPort && w.published.First != 0 && allowed.Covers(w.published))
}

func hasException(lock cluster.Lock, w bypass) bool {
	return slices.ContainsFunc(lock.Exceptions, w.isWithin)
}

// listBypasses returns the routes and ports that get past a lock. live has the view's own locks.
func (v *view) listBypasses(lock cluster.Lock, live []lockWithHolder) (bypasses []bypass) {
	switch {
	case lock.Class == cluster.LockEgress:
		if spec := v.find(lock.Owner); spec != nil && !hasEgressList(spec) {
			bypasses = append(bypasses, newNamedBypass(lock.Owner, lock.Owner, false))
		}
		return bypasses
	case lock.Rule != "" && !v.hasEdge:
		return nil
	case lock.Rule != "":
		for _, w := range v.index.ListBypasses(lock.Host, lock.Rule, routes.HasClass(lock.Class)) {
			exception := cluster.LockException{Bypass: w.Key(), Service: w.Route.Service}
			bypasses = append(bypasses, bypass{LockException: exception, address: w.Address(), route: &w})
		}
	default:
		for _, name := range v.services {
			for _, p := range v.portsOf(name) {
				if p.isAt(lock) && !p.satisfies(lock) {
					bypasses = append(bypasses, p.newBypass(false))
				}
			}
		}
	}

	isForAll := lock.Class == cluster.LockAddress && findReach(v.records, nil, readOptions(lock)).IsEverybody()
	if isForAll { // a public bind address keeps nobody out, so nothing can bypass it
		return bypasses
	}
	return append(bypasses, v.listIndirectBypasses(lock, live)...)
}

// listIndirectBypasses returns the other addresses at which everybody reaches the container's port that lies behind a
// lock. Beside a bind address, every port counts that would be refused under the locked number.
func (v *view) listIndirectBypasses(lock cluster.Lock, live []lockWithHolder) (bypasses []bypass) {
	targets := listTargets(lock.Ports, lock.Target)
	for _, name := range lock.Services {
		spec := v.find(name)
		if spec == nil {
			continue
		}

		if cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork) {
			bypasses = append(bypasses, newNamedBypass(name+":host", name, true))
		}
		for _, p := range v.portsOf(name) {
			if p.isAt(lock) || !mayOverlap(p.targets(), targets) {
				continue
			}

			isOpen := findReach(v.records, spec.Labels, &p.options).IsEverybody()
			if isOpen || (lock.Class == cluster.LockAddress && !p.satisfies(lock)) {
				w := p.newBypass(true)
				w.IsPartial, w.hasUnknownTarget = !isOpen, lock.Target == 0
				bypasses = append(bypasses, w)
			}
		}

		for _, e := range v.listOpenRoutesTo(name) {
			for _, host := range v.index.ListHosts(e) {
				leadsThere := mayOverlap(listTargets(reach.PortRange{}, e.Target()), targets)
				if leadsThere && v.listOpenSchemes(e, host) != nil && !v.isClosedToo(host, name, lock, live) {
					bypasses = append(bypasses, v.listBypassesOfRoute(e, host, lock)...)
				}
			}
		}
	}
	return bypasses
}

// listBypassesOfRoute returns a bypass for each address of an open route on a host beside a lock's own. Whoever accepts
// one for /webhook has accepted that rule, and not the rest of its host.
func (v *view) listBypassesOfRoute(e *routes.Entry, host string, lock cluster.Lock) (bypasses []bypass) {
	w := newNamedBypass(routes.FormatAddress(host, ""), e.Service, true)
	w.host, w.hasUnknownTarget = w.address, lock.Rule == "" && e.Target() == 0
	if !v.index.CoversHost(host, e.Route.Rule) {
		w.Bypass, w.IsPartial = w.host+" "+e.Route.Rule, true
	}

	addresses := v.index.ListAddresses(host, e.Route.Rule)
	if len(addresses) == 0 { // the rule's hosts are not known
		return []bypass{w}
	}
	for _, w.address = range addresses {
		bypasses = append(bypasses, w)
	}
	return bypasses
}

// isClosedToo reports whether a service has checks on another host name for all the paths of a route's lock. So a
// public site may have a login for /admin on each of its host names.
func (v *view) isClosedToo(host, service string, lock cluster.Lock, live []lockWithHolder) bool {
	if lock.Rule == "" {
		return false
	}
	if host == lock.Host || len(v.index.ListAddresses(host, lock.Rule)) > 0 {
		return true
	}

	hasLock := func(l lockWithHolder) bool {
		return l.Rule != "" && l.Host == host && slices.Contains(l.Services, service)
	}
	hasCheck := func(checks []routes.Check) bool { return len(checks) > 0 }
	isOpen := func(address string) bool {
		_, path, _ := strings.Cut(address, "/")
		bypasses := v.index.ListBypasses(host, fmt.Sprintf("PathPrefix(%q)", "/"+path), hasCheck)
		return slices.ContainsFunc(bypasses, func(w routes.Bypass) bool {
			return !w.IsOpenPath && slices.Contains(w.Route.Route.Upstream.Services, service)
		})
	}
	return slices.ContainsFunc(live, hasLock) && !slices.ContainsFunc(v.listAddresses(lock), isOpen)
}

// listOpenRoutesTo returns the routes without any check that lead to a service.
func (v *view) listOpenRoutesTo(service string) routes.Table {
	if v.openRoutes == nil {
		v.openRoutes = map[string]routes.Table{}
		for _, e := range v.table {
			for _, name := range e.Route.Upstream.Services {
				if len(e.Checks) == 0 && v.hasEdge {
					v.openRoutes[name] = append(v.openRoutes[name], e)
				}
			}
		}
	}
	return v.openRoutes[service]
}

// shadowsCheck reports whether a bypass takes all requests for one of a lock's own addresses, so that its check has no
// effect.
func (v *view) shadowsCheck(w bypass, lock cluster.Lock) bool {
	if w.route == nil || w.route.IsOpenPath || !slices.Contains(v.listAddresses(lock), w.address) {
		return false
	}

	open := w.route.Route
	isSure := open.Route.Rule == lock.Rule || v.index.Rule(open.Route.Rule).Covers(w.route.Host, w.route.Path+"~",
		false)
	hasItsScheme := slices.ContainsFunc(v.index.RoutesNaming(lock.Host), func(e *routes.Entry) bool {
		return e != open && e.Route.Rule == lock.Rule && slices.Contains(e.Schemes(), w.route.Scheme)
	})
	hasItsService := slices.ContainsFunc(open.Route.Upstream.Services, func(name string) bool {
		return slices.Contains(lock.Services, name)
	})
	return isSure && (hasItsScheme || hasItsService)
}
