package sim

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// hostPort returns the nth host-mode port. Callers use only a few, so that services collide. None overlaps with the
// routing mesh's.
func hostPort(n uint32) swarm.PortConfig {
	return swarm.PortConfig{
		Protocol:      "tcp",
		TargetPort:    80,
		PublishedPort: 9000 + n,
		PublishMode:   swarm.PortConfigPublishModeHost,
	}
}

// addHostPort makes a new service publish a port in host mode.
func (w *world) addHostPort(s *cluster.Service) {
	s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{hostPort(uint32(w.rng.IntN(3)))}}
}

// samePorts reports whether the task has its service's current host port. Simulated services have at most one.
func samePorts(s *cluster.Service, t *cluster.Task) bool {
	var want, have uint32
	e := s.Spec.EndpointSpec
	if e != nil && len(e.Ports) > 0 && e.Ports[0].PublishMode == swarm.PortConfigPublishModeHost {
		want = e.Ports[0].PublishedPort
	}
	if len(t.HostPorts) > 0 {
		have = t.HostPorts[0].PublishedPort
	}
	return want == have
}

// sharePort reports whether two tasks publish the same host port. It is deliberately independent of package
// placement.
func sharePort(a, b *cluster.Task) bool {
	return len(a.HostPorts) > 0 && len(b.HostPorts) > 0 && a.HostPorts[0].PublishedPort == b.HostPorts[0].PublishedPort
}
