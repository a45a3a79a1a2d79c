package store

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// byRoute names the indexes that find services and locks by host name, so that the checks of one service's routes cost
// the same in a swarm of any size.
const byRoute = "route"

// Beside host names, the indexes have these values. No host name has a space.
const (
	anyHost         = "any host"
	anyPort         = "any port"
	definedByPrefix = "defines "
	usedByPrefix    = "uses "
)

// ServicesOnHosts returns the services with a router that may match one of the host names. It may repeat a service.
func (s *Snapshot) ServicesOnHosts(hosts []string) iter.Seq[*cluster.Service] {
	return listByAny[*cluster.Service](s, append(slices.Clip(hosts), anyHost))
}

// ServicesDefining returns the services that define a middleware or load balancer with the name.
func (s *Snapshot) ServicesDefining(name string) iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byRoute, definedByPrefix+name)
}

// ServicesBorrowing returns the services that name a middleware or load balancer which they do not define.
func (s *Snapshot) ServicesBorrowing(name string) iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byRoute, usedByPrefix+name)
}

// LocksOnHosts returns the records with a lock that may cover one of the host names. It may repeat a record.
func (s *Snapshot) LocksOnHosts(hosts []string) iter.Seq[*cluster.Locks] {
	return listByAny[*cluster.Locks](s, append(slices.Clip(hosts), anyHost))
}

// LocksOnPorts returns the records with the lock of a published port.
func (s *Snapshot) LocksOnPorts() iter.Seq[*cluster.Locks] {
	return listByIndex[*cluster.Locks](s, byRoute, anyPort)
}

func listByAny[T cluster.Object](s *Snapshot, values []string) iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, value := range values {
			for record := range listByIndex[T](s, byRoute, value) {
				if !yield(record) {
					return
				}
			}
		}
	}
}

func listServiceRouteValues(o cluster.Object) (values []string) {
	s := o.(*cluster.Service)
	if !s.WantsEdge() {
		return nil
	}

	defs, _ := labels.Claimed(s.Spec.Labels)
	values, areAll := defs.ListHosts()
	if !areAll {
		values = append(values, anyHost)
	}
	for _, name := range defs.ListDefined() {
		values = append(values, definedByPrefix+name)
	}
	for _, name := range slices.Concat(defs.ListBorrowedMiddlewares(), defs.ListBorrowedBalancers()) {
		values = append(values, usedByPrefix+name)
	}
	return values
}

func listLockRouteValues(o cluster.Object) (values []string) {
	for _, lock := range o.(*cluster.Locks).Items {
		switch {
		case lock.Ports.First != 0:
			values = append(values, anyPort)
		case lock.Rule == "":
		case lock.Host == "" || httproute.IsWildcard(lock.Host):
			values = append(values, anyHost)
		default:
			values = append(values, lock.Host)
		}
	}
	return values
}
