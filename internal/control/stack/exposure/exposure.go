// Package exposure decides who can reach a service's routes and published ports, and keeps a change from opening them
// by accident. It is pure.
//
// A check is anything that restricts access: a login, an IP allowlist, a bind address or an egress list. Once an
// address has had a check, it is locked: a change that would serve the address without that kind of check is refused
// until a user unlocks it. A bypass is a route or port that reaches a locked address, or the container port behind it,
// without the check. For example, publishing port 8080 bypasses the login on the route to /admin. [Judge] finds the
// bypasses of a change, and returns the locks to store, which must outlast a removed service. [CompareSpecs],
// [KeepRestrictions] and [KeepLockedPorts] keep a rollback from removing a check.
package exposure

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
)

// scope is the part of a swarm that a change can affect. The cost of a change does not grow with the rest.
type scope struct {
	services []string
	// hosts is sorted. It is ignored if hasAllHosts is set.
	hosts       []string
	hasAllHosts bool
	// ports lists what the services publish.
	ports   []reach.PortRange
	isWhole bool
}

func (s scope) hasHost(host string) bool {
	_, isListed := slices.BinarySearch(s.hosts, host)
	return s.hasAllHosts || isListed
}

// wholeScope returns the scope of all services in a snapshot.
func wholeScope(snap *store.Snapshot) scope {
	all := scope{hasAllHosts: true, isWhole: true}
	for s := range store.List[*cluster.Service](snap) {
		all.services = append(all.services, s.Spec.Name)
	}
	return all
}

// findScope returns the scope of a change of the named services. It has their host names, those of the services that
// share a name with them, and those of their stored locks.
func findScope(names []string, snaps ...*store.Snapshot) scope {
	s := scope{services: names}
	for _, snap := range snaps {
		for _, spec := range listRelatedSpecs(snap, names) {
			defs, _ := labels.Claimed(spec.Labels)
			hosts, areAll := defs.ListHosts()
			s.hosts, s.hasAllHosts = append(s.hosts, hosts...), s.hasAllHosts || !areAll
			for _, p := range listPorts(spec) {
				s.ports = append(s.ports, p.published)
			}

			for _, lock := range findRecord(snap, cluster.LockHolderOf(spec)).Items {
				if lock.Rule != "" && slices.Contains(lock.Services, spec.Name) {
					s.hosts = append(s.hosts, lock.Host)
				}
			}
		}
	}

	s.hosts = slices.Compact(slices.Sorted(slices.Values(s.hosts)))
	s.hasAllHosts = s.hasAllHosts || slices.ContainsFunc(s.hosts, isPattern)
	return s
}

// isPattern reports whether the host of a lock stands for many.
func isPattern(host string) bool { return host == "" || httproute.IsWildcard(host) }

// listRelatedSpecs returns the named services, those that use their definitions, and those behind their routers.
func listRelatedSpecs(snap *store.Snapshot, names []string) []*swarm.ServiceSpec {
	var related []*swarm.ServiceSpec
	seen := map[string]bool{}
	add := func(s *cluster.Service) {
		if !seen[s.Spec.Name] {
			seen[s.Spec.Name], related = true, append(related, &s.Spec)
		}
	}

	for _, name := range names {
		if s, exists := snap.ServiceByName(name); exists {
			add(s)
		}
	}
	for i := 0; i < len(related); i++ {
		defs, _ := labels.Claimed(related[i].Labels)
		for _, name := range defs.ListDefined() {
			for s := range snap.ServicesBorrowing(name) {
				add(s)
			}
		}
		for _, name := range defs.ListBorrowedBalancers() {
			for s := range snap.ServicesDefining(name) {
				add(s)
			}
		}
	}
	return related
}

func findRecord(snap *store.Snapshot, holder string) *cluster.Locks {
	if record, exists := store.Get[*cluster.Locks](snap, holder); exists {
		return record
	}
	return &cluster.Locks{ID: holder}
}

// view is what a swarm, or only some specs, expose within a scope.
type view struct {
	scope
	records Records // nil for specs alone
	find    func(service string) *swarm.ServiceSpec
	table   routes.Table
	index   *routes.Index
	// hasEdge means that the edge serves the routes. Otherwise they make no locks, since another proxy decides.
	hasEdge bool
	// These are by service, and filled on demand.
	ports      map[string][]ports
	openRoutes map[string]routes.Table
}

// newView leaves previews out. They have no locks, because their names recur, and they are closed by default.
func newView(snap *store.Snapshot, s scope) *view {
	var table routes.Table
	switch {
	case s.hasAllHosts:
		table = routes.Build(snap)
	case len(s.hosts) > 0:
		table = routes.BuildOnHosts(snap, s.hosts)
	}

	v := newViewOfTable(s, table)
	v.records, v.hasEdge = snap, snap.Edge() != nil
	v.index.TrustsLabels = !v.hasEdge
	v.find = func(name string) *swarm.ServiceSpec {
		if service, exists := snap.ServiceByName(name); exists && snap.PreviewOf(service) == nil {
			return &service.Spec
		}
		return nil
	}
	return v
}

// newViewOfSpecs is [newView] for specs that need not be stored. snap is as for [routes.FromSpecs].
func newViewOfSpecs(snap *store.Snapshot, specs ...swarm.ServiceSpec) *view {
	byName := map[string]*swarm.ServiceSpec{}
	for i := range specs {
		byName[specs[i].Name] = &specs[i]
	}

	all := scope{services: slices.Sorted(maps.Keys(byName)), hasAllHosts: true}
	v := newViewOfTable(all, routes.FromSpecs(snap, specs...))
	v.hasEdge, v.index.TrustsLabels = true, true
	v.find = func(name string) *swarm.ServiceSpec { return byName[name] }
	return v
}

func newViewOfTable(s scope, table routes.Table) *view {
	table = slices.DeleteFunc(table, func(e *routes.Entry) bool { return e.IsClosed || e.Route.Rule == "" })
	return &view{
		scope: s,
		table: table,
		index: routes.NewIndex(table),
		ports: map[string][]ports{},
	}
}

// hasCheckForManyHosts reports whether a route with a check may match hosts outside the scope.
func (v *view) hasCheckForManyHosts() bool {
	return slices.ContainsFunc(v.table, func(e *routes.Entry) bool {
		return len(e.Checks) > 0 && slices.ContainsFunc(v.index.ListHosts(e), isPattern)
	})
}

// portsOf returns the published ports of a service, which need not exist.
func (v *view) portsOf(service string) []ports {
	if _, isKnown := v.ports[service]; !isKnown {
		if spec := v.find(service); spec != nil {
			v.ports[service] = listPorts(spec)
		}
	}
	return v.ports[service]
}
