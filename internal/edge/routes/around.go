package routes

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// BuildAround returns the part of the table that decides how the stored service svc is served: its entries are those of
// [Build], and so is what [Table.MayHaveLostTLS] reports of them.
func BuildAround(snap *store.Snapshot, svc *cluster.Service) Table {
	defs, isPartial := labels.Claimed(svc.Spec.Labels)
	hosts, areAll := defs.ListHosts()
	if isPartial || !areAll {
		return Build(snap)
	}
	return BuildOnHosts(snap, hosts)
}

// BuildOnHosts returns the table of the services that may get a request for one of the host names.
func BuildOnHosts(snap *store.Snapshot, hosts []string) Table {
	sources := readSources(snap, snap.ServicesOnHosts(hosts))
	return newResolver(snap).build(sources)
}

// ListMiddlewareChecks returns the checks of each middleware that a spec defines, even if its routers do not use it.
func ListMiddlewareChecks(spec swarm.ServiceSpec) map[string][]Check {
	r, checks := newResolver(noRecords()), map[string][]Check{}
	r.unstored = readSources(r.snap, slices.Values([]*cluster.Service{{Service: swarm.Service{Spec: spec}}}))
	for _, src := range r.unstored {
		for name := range src.defs.Middlewares {
			var e Entry
			r.copiedBytes = 0
			_ = r.addMiddlewares(&e, src, []string{name}) // a member that is defined elsewhere is a check too
			checks[name] = e.Checks
		}
	}
	return checks
}

// FromSpecs returns the routes of specs that need not be stored, one for each router. A name that they do not define is
// looked up in snap, which may be nil. The routes are not meant to serve; see [Index.TrustsLabels].
func FromSpecs(snap *store.Snapshot, specs ...swarm.ServiceSpec) (table Table) {
	var services []*cluster.Service
	for _, spec := range specs {
		if labels.WantEdge(spec.Labels) {
			services = append(services, &cluster.Service{Service: swarm.Service{ID: spec.Name, Spec: spec}})
		}
	}
	if len(services) == 0 {
		return nil
	}
	if snap == nil {
		snap = noRecords()
	}

	r := newResolver(snap)
	r.unstored = readSources(noRecords(), slices.Values(services))
	for _, src := range r.unstored {
		table = append(table, r.resolveService(src).entries...)
	}

	table.sortByPriority()
	return table
}
