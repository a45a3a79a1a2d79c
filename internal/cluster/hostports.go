package cluster

import (
	"cmp"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// HostPort identifies a port on a node, regardless of address.
type HostPort struct {
	Protocol string // "tcp", "udp" or "sctp"
	Port     uint32
}

// Compare orders ports by number, and then by protocol.
func (p HostPort) Compare(q HostPort) int {
	return cmp.Or(cmp.Compare(p.Port, q.Port), cmp.Compare(p.Protocol, q.Protocol))
}

// Config returns the port as a published one.
func (p HostPort) Config() swarm.PortConfig {
	return swarm.PortConfig{Protocol: network.IPProtocol(p.Protocol), PublishedPort: p.Port}
}

// HostPorts returns the ports that e publishes in host mode, that is, on each task's node. If the published port is
// 0, the node picks one.
func HostPorts(e *swarm.EndpointSpec) []swarm.PortConfig {
	if e == nil {
		return nil
	}

	var out []swarm.PortConfig
	for _, p := range e.Ports {
		if p.PublishMode == swarm.PortConfigPublishModeHost {
			p.Protocol = network.IPProtocol(protocolOf(p))
			out = append(out, p)
		}
	}

	return out
}

// FixedHostPorts returns the host-mode ports that have an explicit published port.
func FixedHostPorts(ports []swarm.PortConfig) []HostPort {
	var out []HostPort
	for _, p := range ports {
		if p.PublishMode == swarm.PortConfigPublishModeHost && p.PublishedPort != 0 {
			out = append(out, HostPort{protocolOf(p), p.PublishedPort})
		}
	}
	return out
}

// NodePorts returns the ports that the task is known to occupy on its node, whether requested or picked by the node.
// A port may be listed twice.
func (t *Task) NodePorts() []HostPort {
	return append(FixedHostPorts(t.HostPorts), FixedHostPorts(t.Status.PortStatus.Ports)...)
}

// protocolOf returns the port's protocol in lower case. The default is TCP.
func protocolOf(p swarm.PortConfig) string { return cmp.Or(strings.ToLower(string(p.Protocol)), "tcp") }
