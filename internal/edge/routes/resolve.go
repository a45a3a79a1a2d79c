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
	"sync"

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
}

func (s source) asDefiner() labels.Definer {
	return labels.Definer{Service: s.service.Spec.Name, Stack: s.service.Spec.Labels[cluster.LabelStack]}
}

// resolver resolves the names in labels.
type resolver struct {
	snap        *store.Snapshot
	all         func() []source
	definers    func() map[string][]source // see indexDefinitions
	config      *TraefikConfig
	copiedBytes int // of the current service's routes
}

// newResolver returns a resolver that calls all only if a service refers to another's labels.
func newResolver(snap *store.Snapshot, all func() []source) *resolver {
	all = sync.OnceValue(all)
	return &resolver{
		snap:     snap,
		all:      all,
		config:   ReadTraefikConfig(snap, snap.EdgeSettings().TraefikConfig),
		definers: sync.OnceValue(func() map[string][]source { return indexDefinitions(all()) }),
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
	err = cmp.Or(err, r.addMiddlewares(&e.Route, src, router.Middlewares))
	if err == nil {
		err = r.addSignIn(e)
	}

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

// indexDefinitions returns the sources, in their order, by the names of their load balancers and middlewares.
func indexDefinitions(sources []source) map[string][]source {
	index := map[string][]source{}
	for _, src := range sources {
		for name := range src.defs.Services {
			index[name] = append(index[name], src)
		}
		for name := range src.defs.Middlewares {
			if _, listed := src.defs.Services[name]; !listed {
				index[name] = append(index[name], src)
			}
		}
	}
	return index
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

// addMiddlewares appends the named middlewares to route, each chain followed by its members.
func (r *resolver) addMiddlewares(route *httproute.Route, from source, names []string) error {
	for _, name := range names {
		if len(route.Middlewares) == maxMiddlewares {
			return fmt.Errorf("more than %d middlewares at %q: check that no chain contains itself",
				maxMiddlewares, name)
		}

		found, owner, err := r.findMiddleware(from, name)
		if err != nil {
			return err
		}

		m := *found
		if !r.fits(m) {
			return errTooLarge
		}

		if m.ForwardAuth != nil {
			m.ForwardAuth = new(*m.ForwardAuth)
			m.ForwardAuth.Service, err = r.findAuthService(owner.service, m.ForwardAuth.Address)
		}

		route.Middlewares = append(route.Middlewares, m)
		if m.Chain != nil {
			err = r.addMiddlewares(route, owner, m.Chain.Middlewares)
		}
		if err != nil {
			return err
		}
	}
	return nil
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

	all := filterSources(r.definers()[name], func(src source) bool { return src.defs.Middlewares[name] != nil })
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
