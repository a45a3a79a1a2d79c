package service

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// hostPortsAllowOverlap reports whether t can start while old is running. If the two share a host port and no
// suitable node has it free, old must stop first regardless of the update order.
func (b *planBuilder) hostPortsAllowOverlap(t, old *cluster.Task) bool {
	ports := cluster.FixedHostPorts(t.HostPorts)
	inUse := old.NodePorts()
	if !slices.ContainsFunc(ports, func(p cluster.HostPort) bool { return slices.Contains(inUse, p) }) {
		return true
	}
	if t.Global {
		return false
	}

	for n := range store.List[*cluster.Node](b.snap) {
		available := n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive
		if available && b.meetsConstraints(t.Spec.Placement, n) && b.hostPortsFree(n.ID, ports) {
			return true
		}
	}

	return false
}

// hostPortsFree reports whether no live task on the node uses any of the ports.
func (b *planBuilder) hostPortsFree(node string, ports []cluster.HostPort) bool {
	for t := range b.snap.TasksByNode(node) {
		if t.Ended() {
			continue
		}
		if slices.ContainsFunc(t.NodePorts(), func(p cluster.HostPort) bool { return slices.Contains(ports, p) }) {
			return false
		}
	}

	return true
}
