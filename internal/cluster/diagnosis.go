package cluster

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// The kinds of finding that a manager derives from the cluster state. They are never stored.
const (
	FindingExit        FindingKind = "exit"       // a task has ended, or was rejected, and its node knows no more
	FindingScheduling  FindingKind = "scheduling" // no node can take a task
	FindingNodeDown    FindingKind = "node-down"
	FindingWaiting     FindingKind = "waiting"     // a task waits for another service, or takes long to start
	FindingFailedRun   FindingKind = "failed-run"  // the last run of a scheduled job failed
	FindingIdlePort    FindingKind = "idle-port"   // nothing accepts connections on a published port
	FindingCertificate FindingKind = "certificate" // a host name has no valid certificate
	FindingNewCrash    FindingKind = "new-crash"   // a service crashes since a recent revision, which is live
	FindingNoAddress   FindingKind = "no-address"  // no node has the bind address of a published port
	FindingWarning     FindingKind = "warning"     // a task runs, but its node has warned, as of a limit that it ignores
)

// String returns the finding as it is shown below the name of its service.
func (f Finding) String() string {
	if f.WasRolledBack {
		return "before the rollback: " + f.Message
	}
	return f.Message
}

// MustKeepRunning reports whether an exit with code 0 is a failure of the service whatever its restart policy, because
// it leaves a route or a published port without a server.
func MustKeepRunning(spec *swarm.ServiceSpec) bool {
	isJob := IsJob(spec)
	if isJob || !IsComposeMode(spec.Labels) || !WaitsForPorts(spec.Labels) {
		return false
	}
	return labels.WantEdge(spec.Labels) || len(PortsOf(spec)) > 0
}

// HTTPSHosts returns the sorted host names for which the service's routes need a certificate.
func (s *Service) HTTPSHosts() (hosts []string) {
	if !s.WantsEdge() {
		return nil
	}

	for _, router := range labels.ParseRules(s.Spec.Labels).Routers {
		if router.HTTPS {
			hosts = append(hosts, router.Hosts...)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}
