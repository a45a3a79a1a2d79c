package store

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// DNSZoneOf returns the innermost of the swarm's zones that contains a name, or nil.
func (s *Snapshot) DNSZoneOf(name string) *cluster.DNSZone {
	for name != "" {
		if zone, ok := Get[*cluster.DNSZone](s, name); ok {
			return zone
		}
		_, name, _ = strings.Cut(name, ".")
	}
	return nil
}

// ServicesByDNSName returns the services that ask for each DNS name. It reads every service.
func (s *Snapshot) ServicesByDNSName() map[string][]*cluster.Service {
	services := map[string][]*cluster.Service{}
	for svc := range List[*cluster.Service](s) {
		for _, name := range svc.DNSNames() {
			services[name] = append(services[name], svc)
		}
	}
	return services
}
