package labels

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// ListHosts returns the host names of all routers. areAll means that the routers match no other host, as they do with a
// wildcard, a pattern or only a path.
func (d *Definitions) ListHosts() (hosts []string, areAll bool) {
	areAll = true
	for _, r := range d.Routers {
		hosts = append(hosts, r.Hosts...)
		areAll = areAll && r.OnlyHosts && !slices.ContainsFunc(r.Hosts, httproute.IsWildcard)
	}
	return hosts, areAll
}

// ListDefined returns the names of the middlewares and load balancers.
func (d *Definitions) ListDefined() []string {
	return slices.AppendSeq(slices.Collect(maps.Keys(d.Middlewares)), maps.Keys(d.Services))
}

// ListBorrowedMiddlewares returns the middlewares that the routers and chains name, and that d does not define.
func (d *Definitions) ListBorrowedMiddlewares() (names []string) {
	for _, r := range d.Routers {
		names = append(names, r.Middlewares...)
	}
	for _, m := range d.Middlewares {
		if m.Chain != nil {
			names = append(names, m.Chain.Middlewares...)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return d.Middlewares[name] != nil })
}

// ListBorrowedBalancers returns the load balancers that the routers name, and that d does not define.
func (d *Definitions) ListBorrowedBalancers() (names []string) {
	for _, r := range d.Routers {
		if r.Lender != "" || (r.Service != "" && r.Service != NoService && d.Services[r.Service] == nil) {
			names = append(names, r.Service)
		}
	}
	return names
}
