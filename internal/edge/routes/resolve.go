package routes

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxMiddlewares limits the middlewares of a route, counting chains. It also ends a chain that contains itself.
const maxMiddlewares = 64

// maxCopiedBytes limits the middlewares, health checks and cookies of a service's routes. Each route has its own copy.
const maxCopiedBytes = 1 << 20

var errTooLarge = errors.New("the middlewares, health checks and cookies of the service's routes exceed 1 MiB: " +
	"use fewer routers, or forwardauth")

// source is a service with what its labels define.
type source struct {
	service *cluster.Service
	defs    *labels.Definitions
	err     error // why the labels are refused, which blocks their routes
	isRead  bool  // otherwise defs has only the rules
}

func (s source) asDefiner() labels.Definer {
	return labels.Definer{Service: s.service.Spec.Name, Stack: s.service.Spec.Labels[cluster.LabelStack]}
}

// resolver resolves the names in labels.
type resolver struct {
	snap *store.Snapshot
	// unstored holds the services of [FromSpecs], which take the place of stored ones with their names.
	unstored    []source
	definers    map[string][]source // by the name that they define; filled on demand
	config      *TraefikConfig
	copiedBytes int // of the current service's routes
}

func newResolver(snap *store.Snapshot) *resolver {
	return &resolver{
		snap:     snap,
		config:   ReadTraefikConfig(snap, snap.EdgeSettings().TraefikConfig),
		definers: map[string][]source{},
	}
}

func (r *resolver) resolveRouter(src source, name string) *Entry {
	router := src.defs.Routers[name]
	e := &Entry{Router: *router, Service: src.service.Spec.Name}
	e.Route = httproute.Route{
		Name:    e.Service + "/" + name,
		Rule:    router.Rule,
		HTTP:    router.HTTP,
		HTTPS:   router.HTTPS,
		RawPath: src.defs.RawPath,
	}

	err := cmp.Or(src.err, r.setUpstream(&e.Route, src, name))
	r.addPreviewLogin(&e.Route, src.service)
	err = cmp.Or(err, r.addMiddlewares(e, src, router.Middlewares), r.addSignIn(e))
	e.addChecksBesideMiddlewares()
	e.hasService = src.isRead && router.Service != labels.NoService

	e.Route.Middlewares = slices.DeleteFunc(e.Route.Middlewares, func(m httproute.Middleware) bool { return m.Chain != nil })
	if err != nil {
		e.Route.Blocked = true
		e.Route.Middlewares, e.Route.Access = nil, httproute.Access{}
		e.Problem = "responds with 503: " + err.Error()
	}
	if d, ok := errors.AsType[disagreementError](err); ok {
		e.Rivals = d.services[:]
	}

	return e
}

// disagreementError names two services that define a middleware or a load balancer differently.
type disagreementError struct {
	services [2]string
	what     string
}

func (e disagreementError) Error() string {
	return fmt.Sprintf("services %s and %s define %s differently: rename one", e.services[0], e.services[1], e.what)
}

// listDefiners returns the services that may define a load balancer or middleware with the name, oldest first.
func (r *resolver) listDefiners(name string) []source {
	if _, isKnown := r.definers[name]; !isKnown {
		stored := slices.DeleteFunc(readSources(r.snap, r.snap.ServicesDefining(name)), func(src source) bool {
			s, _ := r.findService(src.service.Spec.Name)
			return s.ID != src.service.ID
		})
		r.definers[name] = append(stored, r.unstored...)
	}
	return r.definers[name]
}

func (r *resolver) findService(name string) (*cluster.Service, bool) {
	for _, src := range r.unstored {
		if src.service.Spec.Name == name {
			return src.service, true
		}
	}
	return r.snap.ServiceByName(name)
}

// checkAgreement returns an error unless the services define a middleware or a load balancer alike.
func checkAgreement(definers []source, kind, name string, get func(*labels.Definitions) any) error {
	for _, src := range definers[1:] {
		if !reflect.DeepEqual(get(definers[0].defs), get(src.defs)) {
			services := [2]string{definers[0].service.Spec.Name, src.service.Spec.Name}
			return disagreementError{services, fmt.Sprintf("%s %q", kind, name)}
		}
	}
	return nil
}

func (r *resolver) setUpstream(route *httproute.Route, from source, router string) error {
	name := from.defs.Routers[router].Service
	if name == labels.NoService {
		return nil
	}

	owners, err := r.findBalancer(from, router)
	if err != nil {
		return err
	}

	balancer := cmp.Or(owners[0].defs.Services[name], &labels.Service{}).LoadBalancer // "" is the default port
	if balancer.HealthCheck != nil && !r.fits(balancer.HealthCheck) ||
		balancer.Sticky != nil && !r.fits(balancer.Sticky) {
		return errTooLarge
	}

	route.Upstream = httproute.Upstream{
		Port:        cmp.Or(balancer.Server.Port, cluster.DefaultRoutedPort(&owners[0].service.Spec)),
		Scheme:      cmp.Or(balancer.Server.Scheme, "http"),
		ReplaceHost: balancer.PassHostHeader != nil && !*balancer.PassHostHeader,
		HealthCheck: balancer.HealthCheck,
		// Tasks with a published port may predate the edge, and then have no exposed port on record.
		PreferExposed: balancer.Server.Port == 0 && !owners[0].service.PublishesOnMesh(),
	}
	for _, owner := range owners {
		route.Upstream.Services = append(route.Upstream.Services, owner.service.Spec.Name)
	}

	if balancer.ResponseForwarding != nil {
		route.Upstream.FlushInterval = balancer.ResponseForwarding.FlushInterval
	}
	if balancer.Sticky != nil {
		cookie := *cmp.Or(balancer.Sticky.Cookie, &httproute.Cookie{})
		cookie.Name = cmp.Or(cookie.Name, fmt.Sprintf("_%08x", crc32.ChecksumIEEE([]byte(name))))
		route.Upstream.Sticky = &cookie
	}

	return nil
}

// addMiddlewares appends the named middlewares to a route, each chain followed by its members. It goes on after one
// that cannot be used, so that the entry has all its checks, and returns the first error.
func (r *resolver) addMiddlewares(e *Entry, from source, names []string) (firstErr error) {
	for _, name := range names {
		if len(e.Route.Middlewares) == maxMiddlewares {
			return fmt.Errorf("more than %d middlewares at %q: check that no chain contains itself",
				maxMiddlewares, name)
		}

		found, owner, err := r.findMiddleware(from, name)
		e.addCheck(name, found)
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}

		m := *found
		if !r.fits(m) {
			return cmp.Or(firstErr, errTooLarge)
		}

		if m.ForwardAuth != nil {
			m.ForwardAuth = new(*m.ForwardAuth)
			m.ForwardAuth.Service, err = r.findAuthService(owner.service, m.ForwardAuth.Address)
		}

		e.Route.Middlewares = append(e.Route.Middlewares, m)
		if m.Chain != nil {
			err = r.addMiddlewares(e, owner, m.Chain.Middlewares)
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// findMiddleware returns the middleware that a name in from refers to, and where it is defined.
func (r *resolver) findMiddleware(from source, name string) (*httproute.Middleware, source, error) {
	if strings.HasSuffix(name, labels.FileSuffix) {
		m, err := r.config.find(name)
		return m, r.config.source(), err
	}

	if m := from.defs.Middlewares[name]; m != nil { // the usual case needs no other service's labels
		return m, from, nil
	}

	all := filterSources(r.listDefiners(name), func(src source) bool { return src.defs.Middlewares[name] != nil })
	owners := labels.ChooseDefiners(all, from.asDefiner(), source.asDefiner)
	if len(owners) == 0 {
		return nil, source{}, fmt.Errorf("middleware %q is not defined: add its labels to any service", name)
	}

	err := checkAgreement(owners, "middleware", name, func(d *labels.Definitions) any { return d.Middlewares[name] })
	return owners[0].defs.Middlewares[name], owners[0], err
}

// fits counts a setting toward the current service's limit, and reports whether it is within it.
func (r *resolver) fits(setting any) bool {
	if r.copiedBytes <= maxCopiedBytes {
		r.copiedBytes += encodedSize(setting)
	}
	return r.copiedBytes <= maxCopiedBytes
}

// findAuthService returns the name of the service that a forwardauth address refers to, or "" for a server outside the
// swarm. The edge is on no overlay network, so it cannot ask the swarm's DNS.
func (r *resolver) findAuthService(from *cluster.Service, address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}

	name := strings.TrimPrefix(u.Hostname(), "tasks.")
	if strings.ContainsAny(name, ".:") {
		return "", nil
	}

	svc, ok := r.snap.ResolveDependency(from, cluster.Dependency{Service: name})
	if !ok {
		svc, ok = r.findByAlias(from, name)
	}
	if !ok {
		return "", fmt.Errorf("forwardauth names service %q, which does not exist: deploy it or use its full name",
			name)
	}
	if !labels.WantEdge(svc.Spec.Labels) {
		return "", fmt.Errorf("forwardauth cannot reach service %s: give it the label %s=true",
			svc.Spec.Name, labels.Edge)
	}

	return svc.Spec.Name, nil
}

// findByAlias returns the only service that has the alias on one of from's networks.
func (r *resolver) findByAlias(from *cluster.Service, alias string) (*cluster.Service, bool) {
	networks := cluster.SwarmNetworkIDs(&from.Spec.TaskTemplate)
	hasAlias := func(n swarm.NetworkAttachmentConfig) bool {
		return slices.Contains(networks, n.Target) && slices.Contains(n.Aliases, alias)
	}

	var found []*cluster.Service
	for svc := range store.List[*cluster.Service](r.snap) {
		if slices.ContainsFunc(svc.Spec.TaskTemplate.Networks, hasAlias) {
			found = append(found, svc)
		}
	}

	return cmp.Or(found...), len(found) == 1
}
