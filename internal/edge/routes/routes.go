// Package routes combines the labels of all services into the edge's routing table, and derives the [httproute.Config] from
// it and the records. It is pure.
//
// It resolves the names in labels, and decides which of two routes wins, and which host names need a certificate.
package routes

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/reach"
)

// Table lists the routes of a swarm in order of precedence. It depends on the specs of the services, the edge and the
// console, on the own certificates, on the stacks' maintenance, and on the [TraefikConfig].
type Table []*Entry

// Entry is a route with its origin. For a service without a readable rule, only Service and Problem are set.
type Entry struct {
	Route   httproute.Route
	Router  labels.Router
	Service string // the name of the service with the labels
	// wildcards maps hosts to the wildcards whose certificates they use.
	wildcards map[string]string
	// own holds the admins' certificates. All entries share it.
	own cluster.OwnCertificates
	// Problem explains why the route does not serve, or is "".
	Problem string
	// Rivals holds the names of the other services that Problem mentions.
	Rivals []string
	// NeedsNoCertificate is set for the route of a console that brings its own, and for a closed route.
	NeedsNoCertificate bool
	// IsClosed marks a blocked route that a lock has added. It is not in the labels of Service.
	IsClosed bool

	// Checks and OpenPaths are what the labels ask for, even if the route is blocked.
	Checks    []Check
	OpenPaths httproute.OpenPaths
	redirects []httproute.Middleware
	// hasService is false for a router that only has middlewares, and for labels that cannot be read.
	hasService bool
}

// noRecords returns an empty cluster state.
var noRecords = sync.OnceValue(func() *store.Snapshot { return store.New().Snapshot() })

// Build returns the routing table for the services in snap.
func Build(snap *store.Snapshot) Table {
	return newResolver(snap).build(readSources(snap, store.List[*cluster.Service](snap)))
}

// readSources reads the labels of those services that are behind the edge, each once. The oldest comes first, since of
// two equal rules the older service keeps its own.
func readSources(snap *store.Snapshot, services iter.Seq[*cluster.Service]) (sources []source) {
	sorted := slices.SortedFunc(services, func(a, b *cluster.Service) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	for _, svc := range slices.Compact(sorted) {
		if !labels.WantEdge(svc.Spec.Labels) {
			continue
		}

		defs, err := labels.Parse(svc.Spec.Labels)
		isRead := err == nil
		if isRead {
			err = defs.UseEntryPoints(snap.EdgeSettings().EntryPoints)
			isRead = err == nil || snap.Edge() == nil // another proxy may have any entry points
		}
		if !isRead { // an automatic rollback may restore a spec from before the edge
			defs = labels.ParseRules(svc.Spec.Labels)
		}

		sources = append(sources, source{svc, defs, err, isRead})
	}
	return sources
}

// readStack is [readSources] for the services of a stack, or for "" those without one.
func readStack(snap *store.Snapshot, stack string) []source {
	services := snap.StackServices(stack)
	if stack == "" {
		services = slices.DeleteFunc(slices.Collect(store.List[*cluster.Service](snap)), func(s *cluster.Service) bool {
			return s.Spec.Labels[cluster.LabelStack] != ""
		})
	}
	return readSources(snap, slices.Values(services))
}

// build returns the table with the routes of sources.
func (r *resolver) build(sources []source) Table {
	snap := r.snap
	services := make([]resolvedService, len(sources))
	for i, src := range sources {
		services[i] = r.resolveService(src)
	}

	table := leaveOutLargest(services, maxTableBytes)
	for _, src := range sources {
		if src.err != nil && len(src.defs.Routers) == 0 {
			table = append(table, &Entry{Service: src.service.Spec.Name, Problem: src.err.Error()})
		}
	}

	byRule := map[string]Table{}
	for _, s := range services {
		for _, e := range s.entries {
			if !byRule[e.Route.Rule].merge(e) {
				byRule[e.Route.Rule].noteConflict(e)
				byRule[e.Route.Rule] = append(byRule[e.Route.Rule], e)
				table = append(table, e)
			}
		}
	}

	table.assignMaintenance(snap)
	table.assignWildcards(snap)
	table.sortByPriority()
	if c := snap.Console(); c != nil {
		table = slices.Insert(table, 0, consoleEntry(c.Spec))
	}

	table = table.withLockedRoutes(snap)
	table.assignOwnCertificates(snap)
	return table
}

func (t Table) sortByPriority() {
	slices.SortStableFunc(t, func(a, b *Entry) int { return cmp.Compare(b.Router.Priority, a.Router.Priority) })
}

// routerNames puts routers with more middlewares first, so that --http does not hide a login with the same rule.
func routerNames(routers map[string]*labels.Router) []string {
	return slices.SortedFunc(maps.Keys(routers), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(routers[b].Middlewares), len(routers[a].Middlewares)), cmp.Compare(a, b))
	})
}

// merge adds e's tasks to an entry that is otherwise the same, and reports whether there is one. As in Traefik,
// services with identical labels share the requests.
func (t Table) merge(e *Entry) bool {
	for _, other := range t {
		if e.Problem != "" || e.Router.Service != other.Router.Service {
			continue
		}

		route := e.Route
		route.Name = other.Route.Name
		route.Upstream.Services = other.Route.Upstream.Services
		if reflect.DeepEqual(e.Router, other.Router) && reflect.DeepEqual(route, other.Route) {
			services := slices.Concat(route.Upstream.Services, e.Route.Upstream.Services)
			slices.Sort(services)
			other.Route.Upstream.Services = slices.Compact(services)
			return true
		}
	}
	return false
}

// noteConflict makes an entry that hides e its problem, unless it has one. All entries of t must have e's rule.
func (t Table) noteConflict(e *Entry) {
	for _, other := range t {
		covered := (other.Route.HTTP || !e.Route.HTTP) && (other.Route.HTTPS || !e.Route.HTTPS)
		if e.Problem == "" && covered && other.Router.Priority == e.Router.Priority {
			e.Problem = "service " + other.Service + " has the same rule and gets the requests: remove one of them"
			e.Rivals = []string{other.Service}
		}
	}
}

// MayHaveLostTLS reports whether e's labels leave the scheme open, and no route serves its hosts over HTTPS. Traefik
// can add TLS to such routers in its own configuration.
func (t Table) MayHaveLostTLS(e *Entry) bool {
	hosts := e.Router.Hosts
	return len(e.Router.EntryPoints) == 0 && len(hosts) > 0 && !slices.ContainsFunc(t, func(other *Entry) bool {
		return other.Route.HTTPS && slices.Contains(other.Router.Hosts, hosts[0])
	})
}

// CertificateHosts returns the set of host names for which a certificate is ordered.
func (t Table) CertificateHosts() map[string]bool {
	hosts := map[string]bool{}
	for _, e := range t {
		for _, host := range e.Router.Hosts {
			_, err := netip.ParseAddr(host)
			if err != nil && e.Route.HTTPS && !e.NeedsNoCertificate && e.OwnCertificateOf(host) == nil {
				hosts[e.CertificateName(host)] = true
			}
		}
	}
	return hosts
}

// Config returns the configuration of all edges, without its visitors. The edge must be enabled in snap.
func (t Table) Config(snap *store.Snapshot, backends Backends) *httproute.Config {
	c := &httproute.Config{
		Backends:       map[string][]netip.Addr{},
		ExposedPorts:   map[netip.Addr]uint16{},
		Services:       map[string]httproute.Service{},
		Tasks:          map[netip.Addr]httproute.Task{},
		AccessLog:      snap.Edge().Spec.AccessLog,
		LogAddresses:   snap.Edge().Spec.LogAddresses,
		TrustedProxies: snap.Edge().Spec.TrustedProxies,
		Token:          snap.Edge().Token,
	}

	for _, e := range t {
		if e.Route.Rule == "" {
			continue
		}

		c.Routes = append(c.Routes, e.Route)
		backends.addService(c, snap, e.Service)
		for _, name := range e.Route.Upstream.Services {
			backends.addService(c, snap, name)
		}
		for _, m := range e.Route.Middlewares {
			if m.ForwardAuth != nil {
				backends.addService(c, snap, m.ForwardAuth.Service)
			}
		}
	}

	if snap.Edge().Spec.TrustCloudflare {
		c.Cloudflare = reach.CloudflareSubnets()
	}

	addAccess(c, snap)
	return t.WithCertificates(c, snap)
}

// WithCertificates returns a copy of old, a configuration of t, with the certificates and challenges in snap.
func (t Table) WithCertificates(old *httproute.Config, snap *store.Snapshot) *httproute.Config {
	c := new(*old)
	c.Certificates = make(map[string]httproute.KeyPair, len(old.Certificates))
	c.Challenges = map[string]httproute.Challenge{}

	for host := range t.CertificateHosts() {
		cert, ok := store.Get[*cluster.Certificate](snap, host)
		if ok && cert.Issued() {
			c.Certificates[host] = cert.Pair
		}
		if ok && cert.Challenge != (httproute.Challenge{}) {
			c.Challenges[host] = cert.Challenge
		}
	}

	t.addSupersededCertificates(c, snap)
	addOwnCertificates(c, snap)
	return c
}

// Outdates reports whether a table must be built again after the event. Enabling the edge counts, because no table
// is kept while it is disabled.
func Outdates(e store.Event) bool {
	if e.Kind == cluster.KindService || e.Kind == cluster.KindDNSZone {
		return e.Old == nil || e.New == nil || e.Old.GetMeta().Version != e.New.GetMeta().Version && !keepsRoutes(e)
	}
	if e.Kind == cluster.KindConfig {
		// The edge's config is never created or removed while in use, and a rotation updates it by renaming it.
		return e.Old != nil && e.New != nil
	}
	return e.Reset || e.Kind == cluster.KindEdge || e.Kind == cluster.KindConsole ||
		e.Kind == cluster.KindLocks || e.Kind == cluster.KindOwnCertificate || e.Kind == cluster.KindPreviewRules ||
		changesAccess(e)
}

// keepsRoutes reports whether the event changes a service in nothing that a table depends on, as scaling does.
func keepsRoutes(e store.Event) bool {
	before, existed := e.Old.(*cluster.Service)
	after, exists := e.New.(*cluster.Service)
	return existed && exists && before.Spec.Name == after.Spec.Name &&
		maps.Equal(before.Spec.Labels, after.Spec.Labels) &&
		reflect.DeepEqual(before.Spec.EndpointSpec, after.Spec.EndpointSpec) &&
		reflect.DeepEqual(before.Spec.TaskTemplate.Networks, after.Spec.TaskTemplate.Networks)
}
