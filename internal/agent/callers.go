package agent

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network"
)

// maxCallersRead bounds the cost of one search for a caller, which reads a socket table for each.
const maxCallersRead = 32

// isCalledAtFormerPort reports whether another task of the stack, on this node, waits to connect to a port that the
// task has left. Without depends_on, or if the task has kept another port, nothing else shows that one is needed.
func (a *Agent) isCalledAtFormerPort(t *cluster.Task) bool {
	ports := slices.DeleteFunc(slices.Clone(expectedPorts(t)), t.Serves)
	if len(ports) == 0 || hasPublicPorts(t) {
		return false
	}

	// The rules do not name the service of an address. The rollout rules out that another service is being replaced.
	var waiting []network.VIP
	for _, o := range a.currentOverlays() {
		if t.Address(o.ID).IsValid() {
			waiting = append(waiting, o.ListAddressRules()...)
		}
	}
	isFormerPort := func(to netip.AddrPort) bool {
		hasGap := func(v network.VIP) bool { return v.Addr == to.Addr() && v.Gap.IsOpen() }
		return slices.Contains(ports, to.Port()) && slices.ContainsFunc(waiting, hasGap)
	}

	return slices.ContainsFunc(a.listPossibleCallers(t), func(pid int) bool {
		outbound, _ := a.cfg.Host.ReadOutbound(pid) // a task that has exited calls nobody
		return slices.ContainsFunc(outbound.Dialing, isFormerPort)
	})
}

// listPossibleCallers returns the process IDs of the node's running tasks of the other services in a task's stack.
func (a *Agent) listPossibleCallers(t *cluster.Task) (pids []int) {
	for _, r := range a.listRunners() {
		other, status := r.currentTask(), r.containerStatus()
		isNeighbor := other.Labels[cluster.LabelStack] == t.Labels[cluster.LabelStack] && other.ServiceID != t.ServiceID
		if isNeighbor && r.state() == swarm.TaskStateRunning && status != nil && len(pids) < maxCallersRead {
			pids = append(pids, status.PID)
		}
	}
	return pids
}
