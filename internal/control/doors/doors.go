// Package doors lists a stack's public endpoints, which it calls doors: for each host name, path and published port,
// which services it reaches, and through which checks. It is pure.
//
// [List] makes the list. [FindOpenings] compares two lists by address, so no rename and no move of a route hides that a
// door admits more than before. [FindLeaks] does the same for a preview and its production. [ReachOf] says who can
// connect to one published port. [Remember] keeps what a stack has lost, so that two changes open no more than one. See
// ADR 151.
package doors

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// Door is one address at which a stack can be reached from outside.
type Door struct {
	// Address is PORT/PROTOCOL or HOST[/PATH]. If a rule asks for more, such as a header, it is the rule's text.
	Address string
	// Owner is the service whose spec has the door, and Services are those that get its traffic. A route that only
	// redirects has none.
	Owner    string
	Services []string
	// Checks are all that a visitor must pass. Without any, everybody gets in.
	Checks []Check

	// Port and Reach are set for a published port.
	Port  *swarm.PortConfig
	Reach Reach

	// Router is set for a route. IsOpenPath means that the door is an exception to the router's sign-in.
	Router     *Router
	IsOpenPath bool

	// target is the container's port, or 0 if the image decides.
	target uint32
	// examples holds requests for a route. If isConditional, they lack something that the rule asks for.
	examples      []httproute.Request
	isConditional bool
	// isException means that the address is only an open path of the sign-in, and not in the rule.
	isException bool
	// isInherited means that the router has no such address, and gets its requests only as part of a wider one.
	isInherited bool
	// isOnlyPlain means that the router gets the address's requests only over HTTP, whatever schemes it has.
	isOnlyPlain bool
	// isFormer means that the stack no longer has the door.
	isFormer bool
	// isRetired means that it is a former door that the stack's files do not have either.
	isRetired bool
}

// Doors is the result of [List].
type Doors struct {
	// All holds the doors, sorted by owner.
	All []*Door

	specs  map[string]swarm.ServiceSpec
	labels *routeLabels
	// routers is in the order of precedence.
	routers []*Router
	// lent holds the checks of the middlewares that a service defines and does not use itself, by name. They may be all
	// that protects the routes of another stack.
	lent map[string]*Door

	former  []cluster.FormerService // see [Doors.WithFormer]
	dropped []string                // see [Doors.WithDropped]

	isInMaintenance bool // see [Doors.InMaintenance]
}

// List returns the doors of some services, which may use each other's middlewares and load balancers. The result refers
// to the specs, which must not change while it is in use.
//
// With records, it includes what the swarm adds: the edge's allowlist, the login of previews, a maintenance, and where
// strangers arrive. Comparisons pass nil, since a change of specs alters none of that.
func List(records Records, specs map[string]swarm.ServiceSpec) *Doors {
	return readRoutes(records, specs).list(slices.Sorted(maps.Keys(specs)))
}

// list returns the doors of the named services.
func (l *routeLabels) list(names []string) *Doors {
	list := &Doors{specs: l.specs, labels: l, lent: map[string]*Door{}}
	for _, name := range names {
		list.All = append(list.All, listPorts(l.records, name, new(l.specs[name]))...)
		for _, router := range l.listRouters(name) {
			list.All, list.routers = append(list.All, router.doors...), append(list.routers, router)
		}
		l.addLent(list.lent, name)
	}

	list.sortRouters()
	return list
}

func (l *Doors) sortRouters() {
	slices.SortStableFunc(l.routers, func(a, b *Router) int { return b.compareRank(a) })
}

// hasChecks reports whether any door, or any middleware that is there for other stacks, keeps somebody out.
func (l *Doors) hasChecks() bool {
	return slices.ContainsFunc(l.All, hasChecks) || slices.ContainsFunc(slices.Collect(maps.Values(l.lent)), hasChecks)
}

// ListOne is [List] for a single service, without records.
func ListOne(spec *swarm.ServiceSpec) *Doors {
	return List(nil, map[string]swarm.ServiceSpec{spec.Name: *spec})
}

func listPorts(records Records, name string, spec *swarm.ServiceSpec) (all []*Door) {
	if len(cluster.PortsOf(spec)) == 0 {
		return nil
	}

	publishing, _ := cluster.PortPublishingOf(spec.Labels) // validated with the spec
	reaches := map[*cluster.Publishing]Reach{}             // the ports of a range share their options
	for _, port := range cluster.PortsOf(spec) {
		options, _ := publishing.For(port)
		if _, isKnown := reaches[options]; !isKnown {
			reaches[options] = findReach(records, spec.Labels, options)
		}

		all = append(all, &Door{
			Address:  formatPort(port),
			Owner:    name,
			Services: []string{name},
			Checks:   listPortChecks(spec.Labels, options),
			Port:     &port,
			Reach:    reaches[options],
			target:   port.TargetPort,
		})
	}
	return all
}

// ListAddresses returns the set of the doors' addresses.
func (l *Doors) ListAddresses() map[string]bool {
	addresses := map[string]bool{}
	for _, d := range l.All {
		addresses[d.Address] = true
	}
	return addresses
}

// RoutesOf returns the addresses that the rules of a service name.
func (l *Doors) RoutesOf(owner string) []*Door {
	return filter(l.All, func(d *Door) bool { return d.Owner == owner && !d.isPort() && !d.isException })
}

// Has reports whether the door has a check of a kind.
func (d *Door) Has(kind Kind) bool {
	return slices.ContainsFunc(d.Checks, func(c Check) bool { return c.Kind == kind })
}

// Covers reports whether the route d matches the requests for the address of another route.
func (d *Door) Covers(other *Door) bool {
	return d.Address == other.Address || (!other.isConditional && d.Router.matches(&other.examples[0]))
}

// PortNumber returns the number by which messages name a port's door.
func (d *Door) PortNumber() uint32 { return cmp.Or(d.Port.PublishedPort, d.Port.TargetPort) }

func (d *Door) isPort() bool { return d.Port != nil }

func (d *Door) protocol() string {
	if d.isPort() {
		return protocolOf(*d.Port)
	}
	return "tcp"
}

// mayShareTarget reports whether two doors may lead to the same port of a container.
func (d *Door) mayShareTarget(other *Door) bool {
	return d.protocol() == other.protocol() && (d.target == other.target || d.target == 0 || other.target == 0)
}

// path returns the path below which the door admits requests. It is "/" for a port.
func (d *Door) path() string {
	if d.isPort() {
		return "/"
	}
	return d.examples[0].Path
}
