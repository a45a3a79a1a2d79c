package doors

import (
	"cmp"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

const (
	// maxExamples bounds the hosts times the paths of one rule. A larger rule is known by its text.
	maxExamples = 64
	// anyHost stands for the hosts of a rule that names none.
	anyHost = "any.invalid"
)

var clientMatchers = regexp.MustCompile(`(?i)ClientIP\s*\([^)]*\)`)

// Router is a router of a service's labels, or one of its sites.
type Router struct {
	// Name is the one in Traefik's labels. That of a site has a dot.
	Name string
	// Schemes has both "http" and "https" also for an entry point whose meaning only the edge's settings tell.
	Schemes []string
	// IsOnEdge is false if the service is hidden from the edge, and only a Traefik may serve it.
	IsOnEdge bool

	rule     string
	matches  func(*httproute.Request) bool
	priority int
	// rewriters are those of its middlewares that change the path.
	rewriters []httproute.Middleware
	// whole is the router as a door without an address. open lists the paths at which it lacks its sign-in.
	whole Door
	open  httproute.OpenPaths
	doors []*Door
	// hasRivals means that the router responds with 503, because two services define one of its middlewares
	// differently. Only the labels of a whole swarm tell that.
	hasRivals bool
}

// compareRank is positive if r gets a request that other matches too.
func (r *Router) compareRank(other *Router) int {
	switch {
	case r.IsOnEdge == other.IsOnEdge:
		return cmp.Compare(r.priority, other.priority)
	case r.IsOnEdge:
		return 1
	}
	return -1
}

// newDoor returns the door that a request for a path meets at the router.
func (r *Router) newDoor(address string, examples ...httproute.Request) *Door {
	d := r.whole
	d.Address, d.examples = address, examples
	if r.open.Covers(examples[0].Path) {
		belongsToSignIn := func(c Check) bool { return c.Kind == SignIn || c.Kind == OriginCheck }
		d.Checks, d.IsOpenPath = slices.DeleteFunc(slices.Clone(d.Checks), belongsToSignIn), true
	}
	return &d
}

// routeLabels holds what the labels of some services define.
type routeLabels struct {
	records Records
	specs   map[string]swarm.ServiceSpec
	defs    map[string]*labels.Definitions // by service
	// middlewares and balancers name the services that define each.
	middlewares, balancers map[string][]string
	// lenders, if set, returns the labels of the swarm's other services. isWholeSwarm means that there are none.
	lenders      func() *routeLabels
	isWholeSwarm bool
	// file, if set, holds the middlewares of the edge's Traefik config.
	file map[string]*httproute.Middleware
	// lendsToCopies means that a copy of a stack gets the original's load balancer, which the edge refuses it.
	lendsToCopies bool
}

func readRoutes(records Records, specs map[string]swarm.ServiceSpec) *routeLabels {
	l := &routeLabels{
		records:     records,
		specs:       map[string]swarm.ServiceSpec{},
		defs:        map[string]*labels.Definitions{},
		middlewares: map[string][]string{},
		balancers:   map[string][]string{},
	}
	for _, service := range slices.Sorted(maps.Keys(specs)) {
		l.read(service, specs[service])
	}
	return l
}

// read adds a service, or replaces it.
func (l *routeLabels) read(service string, spec swarm.ServiceSpec) {
	defs, _ := labels.Claimed(withoutDisabledRouters(spec.Labels))
	l.specs[service] = spec
	l.define(service, defs)
}

func (l *routeLabels) define(service string, defs *labels.Definitions) {
	if old := l.defs[service]; old != nil {
		isOther := func(definer string) bool { return definer != service }
		for name := range old.Middlewares {
			l.middlewares[name] = filter(l.middlewares[name], isOther)
		}
		for name := range old.Services {
			l.balancers[name] = filter(l.balancers[name], isOther)
		}
	}

	l.defs[service] = defs
	for name := range defs.Middlewares {
		l.middlewares[name] = append(l.middlewares[name], service)
	}
	for name := range defs.Services {
		l.balancers[name] = append(l.balancers[name], service)
	}
}

// withoutDisabledRouters returns the labels that the edge or a Traefik reads.
func withoutDisabledRouters(all map[string]string) map[string]string {
	read := maps.Clone(all)
	delete(read, labels.Edge)
	delete(read, labels.HTTP)
	if !labels.WantEdge(read) { // by traefik.enable
		read = map[string]string{}
	}

	if sites, ok := all[labels.HTTP]; ok && labels.WantEdge(all) {
		read[labels.HTTP] = sites
	}
	return read
}

func (l *routeLabels) isOnEdge(service string) bool {
	return service == formerLender || labels.WantEdge(l.specs[service].Labels)
}

func (l *routeLabels) asDefiner(service string) labels.Definer {
	return labels.Definer{Service: service, Stack: l.specs[service].Labels[cluster.LabelStack]}
}

// findDefiners returns the services whose definition of a name counts for another service, as at the edge.
func (l *routeLabels) findDefiners(definers []string, from string) []string {
	if l.isOnEdge(from) {
		definers = filter(definers, l.isOnEdge)
	}
	return labels.ChooseDefiners(definers, l.asDefiner(from), l.asDefiner)
}

// findMiddleware returns what a service means by the name of a middleware. In a whole swarm, it returns each of the
// definitions that contradict each other, since any of them may be the one that remains.
func (l *routeLabels) findMiddleware(from, name string) (found []usedMiddleware) {
	if strings.HasSuffix(name, labels.FileSuffix) {
		return []usedMiddleware{{name: name, definition: l.file[name]}}
	}

	// The members of a lent chain are first looked up as the lender means them.
	if l.defs[from] == nil && l.lenders != nil {
		if lent := l.lenders().findMiddleware(from, name); lent[0].definition != nil {
			return lent
		}
	}

	for _, service := range l.findDefiners(l.middlewares[name], from) {
		m := usedMiddleware{name: name, service: service, definition: l.defs[service].Middlewares[name]}
		if len(found) == 0 {
			found = append(found, m)
		} else if l.isWholeSwarm && !reflect.DeepEqual(m.definition, found[0].definition) {
			m.isRival = true
			found = append(found, m)
		}
	}

	switch {
	case len(found) > 0:
		return found
	case l.lenders != nil:
		return l.lenders().findLent(name, l.isOnEdge(from))
	}
	return []usedMiddleware{{name: name}}
}

// findLent is [routeLabels.findMiddleware] for a service of a stack that is not among l's.
func (l *routeLabels) findLent(name string, isOnEdge bool) []usedMiddleware {
	for _, service := range l.middlewares[name] {
		if l.isOnEdge(service) || !isOnEdge {
			return l.findMiddleware(service, name)
		}
	}
	return []usedMiddleware{{name: name}}
}

// usedMiddleware is a middleware of a route. Its definition is nil if none of the services has it.
type usedMiddleware struct {
	name, service string
	definition    *httproute.Middleware
	// isRival means that it contradicts another definition of the name.
	isRival bool
}

// expand returns the middlewares that a service names, with the members of their chains, each once.
func (l *routeLabels) expand(from string, names []string) (all []usedMiddleware) {
	add := func(from string, names []string) {
		for _, name := range names {
			for _, m := range l.findMiddleware(from, name) {
				if !slices.Contains(all, m) {
					all = append(all, m)
				}
			}
		}
	}

	add(from, names)
	for i := 0; i < len(all); i++ {
		if m := all[i]; m.definition != nil && m.definition.Chain != nil {
			add(m.service, m.definition.Chain.Middlewares)
		}
	}
	return all
}

func listMiddlewareChecks(used []usedMiddleware) (checks []Check) {
	for _, m := range used {
		if c, isCheck := newMiddlewareCheck(m.name, m.service, m.definition); isCheck {
			checks = append(checks, c)
		}
	}
	return checks
}

// addLent adds the middlewares that a service defines and does not use itself to [Doors.lent].
func (l *routeLabels) addLent(lent map[string]*Door, service string) {
	unused := maps.Clone(l.defs[service].Middlewares)
	for _, router := range l.defs[service].Routers {
		for _, m := range l.expand(service, router.Middlewares) {
			delete(unused, m.name)
		}
	}

	for name := range unused {
		lent[name] = cmp.Or(lent[name], &Door{
			Address: "the routes that use " + name,
			Owner:   service,
			Checks:  listMiddlewareChecks(l.expand(service, []string{name})),
			Router:  &Router{},

			isInherited: true,
		})
	}
}

// listRouters returns the routers of a service. As at the edge, of two with the same rank the one with more middlewares
// comes first.
func (l *routeLabels) listRouters(service string) (all []*Router) {
	defined := l.defs[service].Routers
	for _, name := range slices.SortedFunc(maps.Keys(defined), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(defined[b].Middlewares), len(defined[a].Middlewares)), cmp.Compare(a, b))
	}) {
		rule, err := httproute.ParseRule(defined[name].Rule)
		if err != nil {
			continue // it serves nothing
		}

		r := l.newRouter(service, name, defined[name])
		r.matches = rule.Match
		r.addDoors(rule)
		all = append(all, r)
	}
	return all
}

func (l *routeLabels) newRouter(service, name string, written *labels.Router) *Router {
	r := &Router{
		Name:     name,
		Schemes:  listSchemes(written),
		IsOnEdge: labels.WantEdge(l.specs[service].Labels),
		rule:     written.Rule,
		priority: written.Priority,
	}
	r.whole = Door{Owner: service, Router: r}

	used := l.expand(service, written.Middlewares)
	var route httproute.Route
	for _, m := range used {
		route.Middlewares = append(route.Middlewares, *cmp.Or(m.definition, &httproute.Middleware{}))
		r.hasRivals = r.hasRivals || m.isRival
	}

	redirects := func(m httproute.Middleware) bool { return m.RedirectScheme != nil }
	sendsToHTTPS := !written.HTTPS && slices.ContainsFunc(route.Middlewares, redirects)
	if !sendsToHTTPS && written.Service != labels.NoService {
		r.whole.Services, r.whole.target = l.findUpstream(service, name, written)
	}

	if r.IsOnEdge {
		l.addSignIn(r)
		l.addSwarmChecks(r)
	}

	r.rewriters = listRewriters(route.Middlewares)
	if len(r.rewriters) > 0 {
		r.open = ""
	}

	r.whole.Checks = append(r.whole.Checks, listMiddlewareChecks(used)...)
	if matchers := clientMatchers.FindAllString(written.Rule, -1); len(matchers) > 0 {
		r.whole.Checks = append(r.whole.Checks, Check{Kind: ClientRule, Value: strings.Join(matchers, " ")})
	}
	return r
}

func listSchemes(router *labels.Router) []string {
	switch {
	case router.HTTP == router.HTTPS:
		return []string{"http", "https"}
	case router.HTTPS:
		return []string{"https"}
	}
	return []string{"http"}
}

// findUpstream returns the services behind a router's load balancer, and the port that it names or 0. If none of the
// services defines it, or the edge would not lend it, the router's owner stands for them.
func (l *routeLabels) findUpstream(owner, name string, router *labels.Router) (services []string, target uint32) {
	from, balancer := l.asDefiner(owner), router.Service
	isInCopy := func(lender string) bool {
		stack := l.asDefiner(lender).Stack
		return from.Stack != "" && l.isOnEdge(owner) && l.defs[from.NameIn(stack)].HasCopyOf(name, router)
	}

	services = l.findDefiners(l.balancers[balancer], owner)
	if len(services) == 0 || (!l.lendsToCopies && slices.ContainsFunc(services, isInCopy)) {
		return []string{owner}, 0
	}
	return services, uint32(l.defs[services[0]].Services[balancer].LoadBalancer.Server.Port)
}

// addSignIn gives a router the sign-in of its owner or of a service behind it. Only what all of them exempt is exempt.
func (l *routeLabels) addSignIn(r *Router) {
	signedIn := filter(append([]string{r.whole.Owner}, r.whole.Services...), func(service string) bool {
		return cluster.RequiresSignIn(l.specs[service].Labels)
	})
	if len(signedIn) == 0 {
		return
	}

	open, origins := cluster.SignInExceptionsOf(l.specs[signedIn[0]].Labels)
	for _, service := range signedIn[1:] {
		itsOpen, itsOrigins := cluster.SignInExceptionsOf(l.specs[service].Labels)
		open, origins = open.Intersect(itsOpen), origins.Intersect(itsOrigins)
	}

	r.open = open
	r.whole.Checks = append(r.whole.Checks,
		Check{Kind: SignIn, Service: signedIn[0]}, Check{Kind: OriginCheck, Service: signedIn[0], origins: origins})
}

// addSwarmChecks gives a router the checks that no label asks for.
func (l *routeLabels) addSwarmChecks(r *Router) {
	if l.records == nil {
		return
	}

	door := &r.whole
	if edge := l.records.Edge(); edge != nil {
		door.Checks = append(newAllowlist(edge.Spec.From), door.Checks...)
	}

	for _, service := range append([]string{door.Owner}, door.Services...) {
		switch login := l.records.PreviewLoginOf(new(l.specs[service])); {
		case login == cluster.PreviewSignIn:
			r.open = "" // a branch cannot exempt itself from the previews' sign-in
			if !door.Has(SignIn) {
				door.Checks = append(door.Checks, Check{Kind: SignIn})
			}
		case login != cluster.NoPreviewLogin && !door.Has(PreviewLogin):
			door.Checks = append(door.Checks, Check{Kind: PreviewLogin})
		}
	}

	// Where several stacks share a route, those that are not in maintenance get its requests.
	isServing := func(service string) bool {
		return l.records.Maintenance(l.specs[service].Labels[cluster.LabelStack]) == nil
	}
	isOwnerClosed := !isServing(door.Owner) && !slices.Contains(door.Services, door.Owner)
	if isOwnerClosed || (len(door.Services) > 0 && !slices.ContainsFunc(door.Services, isServing)) {
		door.Checks = append(door.Checks, Check{Kind: Maintenance})
	}
}

// addDoors gives a router a door for each host and path of its rule, and for each open path below these.
func (r *Router) addDoors(rule httproute.Rule) {
	hosts := rule.Hosts
	if len(hosts) == 0 {
		hosts = []string{anyHost}
	}

	examples, isComplete := listExamples(hosts, append([]string{"/"}, rule.Paths...))
	if isComplete && len(rule.Hosts) > 0 {
		for _, example := range examples {
			r.addDoor(example, false)
		}
	}

	// Which hosts of such a rule go with which paths is unknown. But a rule with a path is not about the root.
	isConditional := len(r.doors) == 0
	if isConditional {
		if len(rule.Paths) > 0 {
			examples, _ = listExamples(hosts, rule.Paths)
		}
		r.doors = []*Door{r.newDoor(r.rule, examples...)}
		r.doors[0].isConditional = true
	}

	open, _ := listExamples(hosts, r.open.List())
	for _, example := range open {
		if d := r.addDoor(example, isConditional); d != nil {
			d.isException = true
		}
	}
}

// addDoor adds and returns the door for a request. It returns nil if the router has it, or does not take the request.
func (r *Router) addDoor(example httproute.Request, isConditional bool) *Door {
	address := example.Host + strings.TrimRight(example.Path, "/")
	if (!isConditional && !r.matches(&example)) || r.hasAddress(address) {
		return nil
	}

	d := r.newDoor(address, example)
	d.isConditional, r.doors = isConditional, append(r.doors, d)
	return d
}

func (r *Router) hasAddress(address string) bool {
	return slices.ContainsFunc(r.doors, func(d *Door) bool { return d.Address == address })
}

// listExamples returns a request for each path on each host, and reports whether they were few enough for that. If not,
// it returns those for the first hosts, with all paths.
func listExamples(hosts, paths []string) (examples []httproute.Request, isComplete bool) {
	for _, host := range hosts {
		if len(examples) > 0 && len(examples)+len(paths) > maxExamples {
			return examples, false
		}
		for _, path := range paths {
			examples = append(examples, httproute.Request{Host: host, Path: path, Method: "GET"})
		}
	}
	return examples, len(examples) <= maxExamples
}
