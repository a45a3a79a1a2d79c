package store

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

// The names of the indexes that spare the planners a scan of all services, claims or nodes.
const (
	byNodeEvents = "node events"
	byHostPorts  = "host ports"
	byReleased   = "released"
)

// The values of the byNodeEvents index.
const (
	reasonGlobal      = "global"
	reasonRebalancing = "rebalancing"
)

// GlobalServices returns the global services and global jobs.
func (s *Snapshot) GlobalServices() iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byNodeEvents, reasonGlobal)
}

// RebalancingServices returns the services for which [cluster.Service.ShouldRebalance] is true.
func (s *Snapshot) RebalancingServices() iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byNodeEvents, reasonRebalancing)
}

// ServicesWithHostPorts returns the services whose spec publishes a port in host mode.
func (s *Snapshot) ServicesWithHostPorts() iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, byHostPorts, byHostPorts)
}

// ReleasedClaims returns the claims that are released and not yet deleted.
func (s *Snapshot) ReleasedClaims() iter.Seq[*cluster.Claim] {
	return listByIndex[*cluster.Claim](s, byReleased, byReleased)
}

// nodeEventsReason returns why a service depends on nodes on which it has no task, or "" if it does not.
func nodeEventsReason(o cluster.Object) string {
	switch s := o.(*cluster.Service); {
	case s.Spec.Mode.Global != nil, s.Spec.Mode.GlobalJob != nil:
		return reasonGlobal
	case s.ShouldRebalance():
		return reasonRebalancing
	}

	return ""
}

func hostPortsMark(o cluster.Object) string {
	if len(cluster.HostPorts(o.(*cluster.Service).Spec.EndpointSpec)) > 0 {
		return byHostPorts
	}
	return ""
}

func releasedMark(o cluster.Object) string {
	if o.(*cluster.Claim).ReleasedAt != 0 {
		return byReleased
	}
	return ""
}
