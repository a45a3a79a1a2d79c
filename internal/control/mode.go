package control

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// ModeName returns Docker's name for a service's mode.
func ModeName(m swarm.ServiceMode) string {
	switch {
	case m.Global != nil:
		return "global"
	case m.ReplicatedJob != nil:
		return "replicated-job"
	case m.GlobalJob != nil:
		return "global-job"
	}

	return "replicated"
}

// ServiceStatus counts a service's running, desired and completed tasks.
func ServiceStatus(snap *store.Snapshot, s *cluster.Service) *swarm.ServiceStatus {
	return status.CountTasks(snap, s)
}

// showFinalStatus sets the UpdateStatus that clients see.
func showFinalStatus(out *swarm.Service, snap *store.Snapshot, s *cluster.Service) {
	status.ShowFinal(out, snap, s)
}
