package control

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/doors"
	"shoal.dev/shoal/internal/lib/reach"
)

// FindOpenDatabases returns the databases' ports that a spec publishes to everybody, without an allowlist. The
// allowlist "any" counts, because it shows that the user means it.
func FindOpenDatabases(snap *store.Snapshot, spec *swarm.ServiceSpec) (open []shoalapi.OpenDatabase) {
	for _, p := range cluster.PortsOf(spec) {
		program := cluster.DatabasePorts[p.TargetPort]
		if program == "" || !isTCP(p) || HasLabelFor(spec, cluster.LabelPublishFrom, p) {
			continue
		}

		if who := doors.ReachOf(snap, spec, p); who.IsEverybody() {
			open = append(open, shoalapi.OpenDatabase{
				ServicePort: cluster.ServicePort{Service: spec.Name, Target: p.TargetPort},
				Program:     program,
				Published:   p.PublishedPort,
				IsBehindNAT: who != doors.EverybodyInPublic,
			})
		}
	}
	return open
}

// OpenDatabaseWarnings returns a warning for each result of [FindOpenDatabases].
func OpenDatabaseWarnings(snap *store.Snapshot, s *cluster.Service) (warnings []string) {
	for _, open := range FindOpenDatabases(snap, &s.Spec) {
		warnings = append(warnings, open.Warning())
	}
	return slices.Compact(warnings)
}

// BindToLoopback gives a spec the label that "127.0.0.1:" before one of its TCP ports would in a Compose file. It
// reports whether it has. It leaves a port alone that has an address or an allowlist, or that no label can single out.
func BindToLoopback(spec *swarm.ServiceSpec, p swarm.PortConfig) bool {
	switch {
	case HasLabelFor(spec, cluster.LabelPublishFrom, p), HasLabelFor(spec, cluster.LabelPublishAddress, p):
		return false
	case len(cluster.PortsOf(spec)) == 1:
		spec.Labels[cluster.LabelPublishAddress] = "127.0.0.1"
	case p.PublishedPort != 0:
		spec.Labels[cluster.PortLabel(cluster.LabelPublishAddress, rangeOfPort(p))] = "127.0.0.1"
	default:
		return false
	}
	return true
}

func isTCP(p swarm.PortConfig) bool { return p.Protocol == "" || p.Protocol == "tcp" }

func rangeOfPort(p swarm.PortConfig) reach.PortRange {
	return reach.PortRange{First: p.PublishedPort, Last: p.PublishedPort, Protocol: string(cmp.Or(p.Protocol, "tcp"))}
}

// HasLabelFor reports whether a spec has a label for all its ports, or its variant for a range with the port p.
func HasLabelFor(spec *swarm.ServiceSpec, label string, p swarm.PortConfig) bool {
	for key := range spec.Labels {
		if suffix, isForPorts := strings.CutPrefix(key, label+"."); isForPorts {
			if ports, ok := reach.ParsePortRange(suffix); ok && ports.Covers(rangeOfPort(p)) {
				return true
			}
		}
	}

	_, isForAll := spec.Labels[label]
	return isForAll
}
