package doors

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Opening is a check that the visitors of a door no longer have to pass.
type Opening struct {
	// Door is the door after the change. Closed is the one before it that had the Check.
	Door, Closed *Door
	Check        Check
	// IsSideEntrance means that Door is new and rightly open, but also leads to a path that only Closed has served.
	IsSideEntrance bool
}

// IsWhole reports whether both doors are their owners' own, and not mere parts of wider routes.
func (o Opening) IsWhole() bool { return !o.Door.isInherited && !o.Closed.isInherited }

// comparison finds the openings between two lists.
type comparison struct {
	before, after *Doors
	// isCopy means that after is a preview of before. It may lack services, and have other passwords.
	isCopy bool
	// live is set if before includes former doors, and is the list without those.
	live *Doors

	// These indexes keep a range of thousands of ports from costing its square.
	ways         map[way][]*Door // of before; see [way]
	addresses    map[string]bool // of after
	counterparts map[way][]*Door // for new ports; filled on demand

	predecessors map[string][]string     // by service; filled on demand
	closedPaths  map[string][]closedPath // likewise
	found        []Opening
	seen         map[[4]string]bool
}

// way names the doors to one port of a service's containers. Without protocol and target, it names all its doors.
type way struct {
	service, protocol string
	target            uint32
}

// FindOpenings returns what a change opens, whatever the services are called:
//
//   - An address that existed must keep each of its checks.
//   - A new way to a service must keep the checks of one of the ways that it had, unless one of those was open.
//   - If it includes a path that had checks of its own, such as /admin, it must keep those at that path.
//   - The same holds for the doors that the stack has lost, if before knows them.
func FindOpenings(before, after *Doors) []Opening {
	return append((&comparison{before: before, after: after}).run(), findReopenings(before, after)...)
}

// FindLeaks returns where a preview admits visitors whom its production keeps out. production must have the preview's
// names. Besides the rules of [FindOpenings], a route without a counterpart must have the checks of all of production's
// routes, since nothing tells which of them it replaces.
func FindLeaks(production, preview *Doors) []Opening {
	return (&comparison{before: production, after: preview, isCopy: true}).run()
}

func (c *comparison) run() []Opening {
	if !c.before.hasChecks() {
		return nil
	}
	c.index()

	ports := map[string][]*Door{}
	for _, old := range filter(c.before.All, (*Door).isPort) {
		ports[old.Address] = append(ports[old.Address], old)
	}

	for _, d := range c.after.All {
		if d.isPort() {
			c.comparePort(d, ports[d.Address])
			continue
		}
		for _, p := range listProbes(d) {
			c.compareRoute(p, true)
		}
	}

	// The old addresses count too: without its own router, /admin falls to the open router of its host.
	for _, old := range c.before.All {
		if !old.isPort() && hasChecks(old) {
			for _, p := range c.before.listOwnProbes(old) {
				c.compareRoute(p, false)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(c.before.lent)) {
		if d := c.after.lent[name]; d != nil && !c.isCopy { // no other stack uses those of a preview
			c.keepOneOf(d, c.before.lent[name])
		}
	}
	return c.found
}

func (c *comparison) index() {
	c.ways, c.addresses, c.counterparts = map[way][]*Door{}, c.after.ListAddresses(), map[way][]*Door{}
	c.predecessors, c.seen = map[string][]string{}, map[[4]string]bool{}
	c.closedPaths = map[string][]closedPath{}

	for _, old := range c.before.All {
		for _, service := range old.Services {
			for _, key := range []way{{service: service}, {service, old.protocol(), old.target}} {
				c.ways[key] = append(c.ways[key], old)
			}
		}
	}
}

func hasChecks(d *Door) bool { return len(d.Checks) > 0 }

// comparePort compares a port with the old ones that have its address.
func (c *comparison) comparePort(d *Door, old []*Door) {
	// The number of a port that the swarm picks says nothing of who comes to it.
	own := filter(old, func(o *Door) bool { return c.isPredecessor(o, d) })
	if len(own) > 0 || d.Port.PublishedPort == 0 {
		old = own
	}

	c.keepOneOf(d, old...)
	if d.Reach != OnlyNodes && !slices.ContainsFunc(own, d.mayShareTarget) {
		c.compareNewWay(d, probe{})
	}
}

// compareRoute compares what one request meets before and after. isCurrent means that its address is one of after.
func (c *comparison) compareRoute(p probe, isCurrent bool) {
	now := c.after.serve(p)
	if c.live != nil { // a former route says nothing about requests that go on reaching the same service
		now = filter(now, func(d *Door) bool { return !c.hasSameWay(c.live.serveAnyScheme(p), d) })
	}
	if len(now) == 0 {
		return
	}

	old := c.before.serveAnyScheme(p)
	if c.isCopy && !isCurrent { // the service with that address may be left out, or yet to be created
		now = filter(now, func(d *Door) bool { return d.Owner == p.door.Owner })
	}

	// Of routers with the same rank, any may be the one that serves.
	for _, d := range now {
		c.keepOneOf(d, old...)
	}
	for _, o := range old {
		isKept := func(d *Door) bool { return len(c.listLost(o, d)) == 0 }
		if len(now) > 0 && !slices.ContainsFunc(now, isKept) {
			c.keepOneOf(now[0], o)
		}
	}

	for _, d := range now {
		if !isCurrent || d.Router != p.door.Router || c.hasSameWay(old, d) {
			continue
		}

		c.compareNewWay(d, p)
		if c.isCopy && len(old) == 0 {
			c.compareWithAllRoutes(d)
		}
	}
}

// hasSameWay reports whether one of the old doors of a request has led to the same program, port and path as d does.
func (c *comparison) hasSameWay(old []*Door, d *Door) bool {
	return slices.ContainsFunc(old, func(o *Door) bool {
		return c.isPredecessor(o, d) && o.mayShareTarget(d) && o.taskPath() == d.taskPath()
	})
}

// compareWithAllRoutes holds a preview's new address to all of production's routes, unless its service has some there.
func (c *comparison) compareWithAllRoutes(d *Door) {
	routes := filter(c.before.All, func(o *Door) bool { return !o.isPort() && len(o.Services) > 0 })
	if slices.ContainsFunc(routes, func(o *Door) bool { return slices.Equal(o.Services, d.Services) }) {
		return
	}

	// An open path of a renamed service is no more open than that of production.
	for _, o := range routes {
		isExempt := d.IsOpenPath && o.Router.open.Covers(d.path())
		if !isExempt {
			c.keepOneOf(d, o)
		}
	}
}

// compareNewWay compares a door that has not led to its services before with the ways that did. p is the request
// that has met it, if it is a route.
func (c *comparison) compareNewWay(d *Door, p probe) {
	for _, service := range d.Services {
		for _, predecessor := range c.findPredecessors(service) {
			if isKept := c.keepOneOf(d, c.findCounterparts(d, predecessor)...); isKept {
				c.compareClosedPaths(d, p, predecessor)
			}
		}
	}
}

// findCounterparts is [comparison.chooseCounterparts] among the old ways to a service that still count.
func (c *comparison) findCounterparts(d *Door, service string) []*Door {
	key, all := way{service, d.protocol(), d.target}, c.ways[way{service: service}]
	counts := func(old *Door) bool { return c.isStillAWay(old, d, service) }
	if !d.isPort() {
		return c.chooseCounterparts(d, filter(all, counts))
	}

	// A route to that target lifts no bind address.
	if ports := filter(filter(c.ways[key], (*Door).isPort), counts); len(ports) > 0 {
		return c.chooseCounterparts(d, ports)
	}

	if len(c.ways[key]) == 0 { // the answer is the same for all new targets
		key.target = 0
	}
	if _, isKnown := c.counterparts[key]; !isKnown {
		haveSameChecks := func(a, b *Door) bool { return reflect.DeepEqual(a.Checks, b.Checks) }
		c.counterparts[key] = slices.CompactFunc(c.chooseCounterparts(d, filter(all, counts)), haveSameChecks)
	}
	return c.counterparts[key]
}

// chooseCounterparts returns those of the old ways to a service that are most like a new one. It returns none if the
// service was open that way already.
func (c *comparison) chooseCounterparts(d *Door, ways []*Door) []*Door {
	isSameKind := func(o *Door) bool { return o.isPort() == d.isPort() }
	if d.protocol() != "tcp" { // it leads around no route
		ways = filter(ways, isSameKind)
	}

	ways = prefer(ways, func(o *Door) bool { return o.protocol() == d.protocol() })
	ways = prefer(ways, d.mayShareTarget)

	isReplaced := func(o *Door) bool { return isSameKind(o) && !c.addresses[o.Address] }
	ways = chooseByPath(d, prefer(ways, isReplaced))

	// A route adds nothing to a port on a public address. Another port would, as it listens on further addresses.
	wasOpen := func(o *Door) bool {
		return !hasChecks(o) || (!d.isPort() && o.isPort() && o.Reach.IsEverybody() && !o.Has(OffBalancer))
	}
	if slices.ContainsFunc(ways, wasOpen) {
		return nil
	}

	// No route can have a bind address, so any check of its own shows that the user has thought of it. The author of a
	// branch has no such say.
	ways = prefer(ways, isSameKind)
	if !d.isPort() && hasChecks(d) && !c.isCopy {
		ways = filter(ways, isSameKind)
	}
	return ways
}

// chooseByPath returns the ways with the longest path that includes that of d. An open webhook does not make the rest
// of its service open.
func chooseByPath(d *Door, ways []*Door) []*Door {
	measure := func(o *Door) int {
		if path := strings.TrimRight(o.taskPath(), "/") + "/"; strings.HasPrefix(d.taskPath()+"/", path) {
			return len(path)
		}
		return 0
	}

	longest := 0
	for _, o := range ways {
		longest = max(longest, measure(o))
	}
	if longest == 0 {
		return prefer(ways, func(o *Door) bool { return !o.IsOpenPath })
	}
	return filter(ways, func(o *Door) bool { return measure(o) == longest })
}

// keepOneOf reports whether a door has the checks of one of the old ones, if there are any. If not, it notes those of
// the most similar as openings.
func (c *comparison) keepOneOf(d *Door, old ...*Door) bool {
	var closest *Door
	var lost []Check
	for _, o := range old {
		if its := c.listLost(o, d); closest == nil || len(its) < len(lost) {
			closest, lost = o, its
		}
	}

	for _, check := range lost {
		if key := [4]string{d.Address, d.Owner, closest.Owner, check.String()}; !c.seen[key] {
			c.seen[key] = true
			c.found = append(c.found, Opening{Door: d, Closed: closest, Check: check})
		}
	}
	return len(lost) == 0
}

// listLost returns the checks of an old door that a new one does not keep.
func (c *comparison) listLost(old, d *Door) []Check {
	return slices.DeleteFunc(slices.Clone(old.Checks), func(check Check) bool {
		goesWithSignIn := check.Kind == OriginCheck && !d.Has(SignIn)
		hasOwnPasswords := c.isCopy && check.Kind == BasicAuth && d.Has(BasicAuth) // as from .env.preview
		return goesWithSignIn || hasOwnPasswords || slices.ContainsFunc(d.Checks, check.isKeptBy)
	})
}

// isPredecessor reports whether an old door has led to one of the services of a new one, under whatever name.
func (c *comparison) isPredecessor(old, d *Door) bool {
	return slices.ContainsFunc(d.Services, func(service string) bool {
		isBehindOld := func(name string) bool { return slices.Contains(old.Services, name) }
		return slices.ContainsFunc(c.findPredecessors(service), isBehindOld)
	})
}

// findPredecessors returns the old services that one of after may continue.
func (c *comparison) findPredecessors(service string) []string {
	if _, isKnown := c.predecessors[service]; !isKnown {
		c.predecessors[service] = c.searchPredecessors(service)
	}
	return c.predecessors[service]
}

func (c *comparison) searchPredecessors(service string) []string {
	spec := new(c.after.specs[service])
	old, existed := c.before.specs[service]
	if existed && (c.isCopy || RunsSameProgram(&old, spec)) {
		return []string{service}
	}

	gone := filter(slices.Sorted(maps.Keys(c.before.specs)), func(name string) bool {
		return name != service && c.mayHaveSuccessor(name)
	})
	if existed {
		return append(filter(gone, func(name string) bool { return RunsSameProgram(new(c.before.specs[name]), spec) }),
			service)
	}

	mayBeSame := func(name string) bool { return MayRunSameProgram(new(c.before.specs[name]), spec) }
	addresses := map[string]bool{}
	for _, d := range c.after.All {
		addresses[d.Address] = addresses[d.Address] || slices.Contains(d.Services, service)
	}
	hadAddress := func(name string) bool {
		return slices.ContainsFunc(c.ways[way{service: name}], func(o *Door) bool { return addresses[o.Address] })
	}

	related := filter(gone, func(name string) bool { return mayBeSame(name) || hadAddress(name) })
	return prefer(prefer(related, mayBeSame), hadAddress)
}

// mayHaveSuccessor reports whether a change takes a service from the files, or its program from under its name.
func (c *comparison) mayHaveSuccessor(service string) bool {
	if c.isCopy || slices.Contains(c.after.dropped, service) {
		return true
	}
	if now, exists := c.after.specs[service]; exists {
		return !RunsSameProgram(new(c.before.specs[service]), &now)
	}
	return !c.isRemoved(service) // or it has left the files long ago, or a later request may create it
}

// filter returns the elements that keep accepts.
func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, element := range all {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}

// prefer is [filter], but returns all elements if it would return none.
func prefer[T any](all []T, keep func(T) bool) []T {
	if kept := filter(all, keep); len(kept) > 0 {
		return kept
	}
	return all
}

// RunsSameProgram reports whether two services have images of one repository, or the very same built image.
func RunsSameProgram(a, b *swarm.ServiceSpec) bool {
	imageA, imageB := cluster.ImageOf(a), cluster.ImageOf(b)
	id := cluster.SwarmImageID(imageA)
	isBuilt := strings.Trim(strings.TrimPrefix(id, "sha256:"), "0") != "" // a plan has zeros until the build
	isSameBuild := isBuilt && id == cluster.SwarmImageID(imageB)
	return isSameBuild || cluster.Repository(imageA) == cluster.Repository(imageB)
}

// MayRunSameProgram also accepts any two built images, whose repositories are named after their services.
func MayRunSameProgram(a, b *swarm.ServiceSpec) bool {
	areBuilt := cluster.IsSwarmImage(cluster.ImageOf(a)) && cluster.IsSwarmImage(cluster.ImageOf(b))
	return areBuilt || RunsSameProgram(a, b)
}

// FindEgressHeirs returns those of the new services that may be a departed one under another name. If none may run its
// program, a build may have replaced its image or the other way round, since nothing tells which program a build has.
func FindEgressHeirs(old *swarm.ServiceSpec, added []*swarm.ServiceSpec) []*swarm.ServiceSpec {
	if heirs := filter(added, func(s *swarm.ServiceSpec) bool { return MayRunSameProgram(old, s) }); len(heirs) > 0 {
		return heirs
	}

	isBuilt := func(s *swarm.ServiceSpec) bool { return cluster.IsSwarmImage(cluster.ImageOf(s)) }
	return filter(added, func(s *swarm.ServiceSpec) bool { return isBuilt(old) || isBuilt(s) })
}
